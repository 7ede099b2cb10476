import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CountDownLatch;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies even and odd numbers to a topic each, exactly once. Arguments: DIRECTORY BROKERS.
 * The first run stops with a savepoint while it has a backlog, and the next continues from it.
 */
public class SplitNumbers {
    static final CountDownLatch BEFORE_SAVEPOINT = new CountDownLatch(100);

    public static void main(String[] arguments) throws Exception {
        Path directory = Path.of(arguments[0]), pointer = directory.resolve("savepoint.txt");
        boolean isRestored = Files.exists(pointer);
        var settings = new Configuration();
        settings.setString("restart-strategy.type", "none");
        settings.setString("pekko.ask.timeout", "120s");
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        if (isRestored) {
            settings.setString("execution.state-recovery.path", Files.readString(pointer));
        }
        var flink = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        flink.enableCheckpointing(2000);

        var numbers = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[1])
            .setTopics("flink-in")
            .setGroupId("flink")
            .setValueOnlyDeserializer(new SimpleStringSchema());
        var byParity = KafkaRecordSerializationSchema.<String>builder()
            .setTopicSelector((String it) -> "flink-out-" + Integer.parseInt(it) % 2)
            .setValueSerializationSchema(new SimpleStringSchema());
        var outputs = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[1])
            .setRecordSerializer(byParity.build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setProperty("transaction.timeout.ms", "900000");
        flink.fromSource(numbers.build(), WatermarkStrategy.noWatermarks(), "numbers")
            .filter(it -> {
                Thread.sleep(isRestored ? 0 : 30);
                BEFORE_SAVEPOINT.countDown();
                return true;
            })
            .sinkTo(outputs.build());

        var job = flink.executeAsync();
        if (isRestored) {
            job.getJobExecutionResult().get();
        } else {
            BEFORE_SAVEPOINT.await();
            String target = directory.toUri().toString();
            var stopped = job.stopWithSavepoint(false, target, SavepointFormatType.CANONICAL);
            Files.writeString(pointer, stopped.get());
        }
        System.exit(0);
    }
}
