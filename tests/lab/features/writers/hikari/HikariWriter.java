// The HikariCP client of drivers.py: HikariWriter URL [PROPERTY=VALUE]... Its modes share one pool.
import module java.sql;
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;

final CountDownLatch wake = new CountDownLatch(1);

String ask(HikariDataSource pool, String variable) throws SQLException {
    try (Connection connection = pool.getConnection();
         ResultSet row = connection.prepareStatement(System.getenv(variable)).executeQuery()) {
        row.next();
        return row.getString(1);
    }
}

void write(HikariDataSource pool, String mode) throws InterruptedException {
    for (String last = null;; Thread.sleep(100)) {
        try {
            String epoch = ask(pool, "INSERT");
            boolean first = last == null;
            if (!epoch.equals(last))
                IO.println(mode + " " + (last = epoch));
            if (first && mode.equals("idle"))
                wake.await();
            if (first && mode.equals("waiting"))
                ask(pool, "WAIT");
        } catch (SQLException error) {
            System.err.println(mode + ": " + error);
        }
    }
}

void add(HikariDataSource pool, String addend) {
    String sum = System.getenv("SUM").replace("$1", "?") + addend;
    for (int number = 0;; number++) {
        try (Connection connection = pool.getConnection();
             PreparedStatement statement = connection.prepareStatement(sum)) {
            statement.setInt(1, number);
            ResultSet row = statement.executeQuery();
            row.next();
            IO.println(addend + " " + number + " " + row.getInt(1));
        } catch (SQLException error) {
            IO.println(addend + " " + number + " " + error);
        }
    }
}

/** Returns a full pool, as that of an application that has run for a while. */
HikariDataSource open(HikariConfig config) throws InterruptedException {
    for (;; Thread.sleep(100)) {
        try {
            HikariDataSource pool = new HikariDataSource(config);
            while (pool.getHikariPoolMXBean().getTotalConnections() < pool.getMinimumIdle())
                Thread.sleep(10);
            return pool;
        } catch (RuntimeException error) {
            for (String mode : System.getenv("MODES").split(" "))
                System.err.println(mode + ": " + error);
        }
    }
}

void main(String[] arguments) throws Exception {
    Properties properties = new Properties();
    properties.put("jdbcUrl", arguments[0]);
    properties.put("password", System.getenv("PGPASSWORD"));
    for (int i = 1; i < arguments.length; i++)
        properties.put(arguments[i].split("=")[0], arguments[i].split("=")[1]);
    HikariDataSource pool = open(new HikariConfig(properties));
    for (String mode : System.getenv("MODES").split(" ")) {
        new Thread(() -> {
            try {
                if (mode.startsWith("+"))
                    add(pool, mode);
                else
                    write(pool, mode);
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }).start();
    }
    System.in.read();
    wake.countDown();
}
