// Runs Debezium's engine with a file of properties. Prints "OPERATION ID LSN" for each row, before its offset is
// stored. SIGTERM stops it cleanly. It exits with 1 when the engine gives up.
import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.source.SourceRecord;

void print(SourceRecord record) {
    if (record.value() instanceof Struct change && change.schema().field("after") != null) {
        IO.println(change.get("op") + " " + change.getStruct("after").get("id") + " "
                   + change.getStruct("source").get("lsn"));
    }
}

void main(String[] arguments) throws IOException {
    Properties properties = new Properties();
    properties.load(new FileReader(arguments[0]));
    var engine = DebeziumEngine.create(Connect.class).using(properties).notifying((events, committer) -> {
        for (var event : events) {
            print(event.value());
            committer.markProcessed(event);
        }
        committer.markBatchFinished();
    }).build();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
        try {
            engine.close();
        } catch (IOException | IllegalStateException error) {
            System.err.println(error);
        }
    }));
    engine.run();
    System.exit(1);
}
