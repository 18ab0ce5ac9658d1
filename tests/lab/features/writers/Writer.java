// The pgJDBC client of drivers.py.
import module java.sql;
import org.postgresql.PGConnection;
import org.postgresql.replication.PGReplicationStream;

final CountDownLatch wake = new CountDownLatch(1);

void write(String url, String mode) throws InterruptedException {
    String last = null;
    for (;; Thread.sleep(100)) {
        try (Connection connection = DriverManager.getConnection(url, null, System.getenv("PGPASSWORD"))) {
            for (;; Thread.sleep(100)) {
                ResultSet row = connection.createStatement().executeQuery(System.getenv("INSERT"));
                row.next();
                boolean first = last == null;
                if (!row.getString(1).equals(last))
                    IO.println(mode + " " + (last = row.getString(1)));
                if (first && mode.equals("idle"))
                    wake.await();
                if (first && mode.equals("waiting"))
                    connection.createStatement().execute(System.getenv("WAIT"));
            }
        } catch (SQLException error) {
            System.err.println(mode + ": " + error);
        }
    }
}

void writeImpatiently(String url) throws InterruptedException {
    for (int number = 0;; Thread.sleep(100)) {
        try (Connection connection = DriverManager.getConnection(url, null, System.getenv("PGPASSWORD"))) {
            Statement statement = connection.createStatement();
            statement.setQueryTimeout(1);
            for (;; Thread.sleep(100)) {
                statement.execute(String.format(System.getenv("INSERT"), number));
                IO.println(number++);
            }
        } catch (SQLException error) {
            System.err.println("impatient: " + error);
        }
    }
}

void order(String url, String mode) throws InterruptedException {
    boolean inBlock = mode.startsWith("transaction");
    for (int number = 0;; Thread.sleep(250)) {
        String failure = "failed";
        try (Connection connection = DriverManager.getConnection(url, null, System.getenv("PGPASSWORD"))) {
            connection.setAutoCommit(!inBlock);
            PreparedStatement insert = connection.prepareStatement(System.getenv("ORDER").replaceAll("\\$\\d", "?"));
            for (;; Thread.sleep(50)) {
                insert.setString(1, mode);
                insert.setInt(2, number);
                insert.execute(); // BEGIN is sent with it
                if (inBlock) {
                    failure = "failed-after-begin";
                    Thread.sleep(50);
                    connection.commit();
                    failure = "failed";
                }
                IO.println(mode + " " + number++ + " ok");
            }
        } catch (SQLException error) {
            System.err.println(mode + ": " + error);
            IO.println(mode + " " + number++ + " " + failure);
        }
    }
}

void stream(String url) throws InterruptedException {
    url += "&replication=database&assumeMinServerVersion=12&preferQueryMode=simple";
    for (;; Thread.sleep(100)) {
        try (Connection connection = DriverManager.getConnection(url, null, System.getenv("PGPASSWORD"))) {
            ResultSet row = connection.createStatement().executeQuery("show pgquorum.epoch");
            row.next();
            PGReplicationStream changes = connection.unwrap(PGConnection.class).getReplicationAPI()
                .replicationStream().logical().withSlotName("cdc").start();
            // As Debezium does. The blocking read() sends no status update while the server is silent.
            while (changes.readPending() == null)
                Thread.sleep(10);
            IO.println("stream " + row.getString(1));
            while (!changes.isClosed()) {
                if (changes.readPending() == null)
                    Thread.sleep(10);
            }
        } catch (SQLException error) {
            System.err.println("stream: " + error);
        }
    }
}

void add(String url, String addend) {
    try (Connection connection = DriverManager.getConnection(url, null, System.getenv("PGPASSWORD"))) {
        PreparedStatement statement = connection.prepareStatement(System.getenv("SUM").replace("$1", "?") + addend);
        for (int number = 0;; number++) {
            statement.setInt(1, number);
            ResultSet row = statement.executeQuery();
            row.next();
            IO.println(addend + " " + number + " " + row.getInt(1));
        }
    } catch (SQLException error) {
        IO.println(addend + " 0 " + error);
    }
}

void main(String[] arguments) throws Exception {
    for (String mode : System.getenv("MODES").split(" ")) {
        new Thread(() -> {
            try {
                if (mode.equals("stream"))
                    stream(arguments[0]);
                else if (mode.equals("impatient"))
                    writeImpatiently(arguments[0]);
                else if (mode.startsWith("order") || mode.startsWith("transaction"))
                    order(arguments[0], mode);
                else if (mode.startsWith("+"))
                    add(arguments[0], mode);
                else
                    write(arguments[0], mode);
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }).start();
    }
    System.in.read();
    wake.countDown();
}
