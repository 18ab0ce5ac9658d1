<!-- The jars of HikariWriter.java. scripts/dev/drivers checks them against SHA256SUMS. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>pgquorum</groupId>
  <artifactId>hikari-writer</artifactId>
  <version>0</version>
  <dependencies>
    <dependency><groupId>com.zaxxer</groupId><artifactId>HikariCP</artifactId><version>7.1.0</version></dependency>
    <dependency><groupId>org.postgresql</groupId><artifactId>postgresql</artifactId><version>42.7.15</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>2.0.20</version></dependency>
  </dependencies>
</project>
