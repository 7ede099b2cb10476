import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import sun.misc.Signal;

/** Produces with Kafka's Java client. clients.py describes its arguments and output. */
class SlowNodeProducer {
    static volatile boolean isStopping;

    public static void main(String[] arguments) {
        Signal.handle(new Signal("TERM"), signal -> isStopping = true);
        String topic = arguments[1];
        int partitionCount = Integer.parseInt(arguments[2]);
        int size = Integer.parseInt(arguments[3]);
        double rate = Double.parseDouble(arguments[4]);
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        var serializer = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(settings, serializer, serializer)) {
            producer.partitionsFor(topic);
            long startedUs = nowUs();
            for (long number = 0; !isStopping; number++) {
                long dueUs = startedUs + (long) (number * 1e6 / rate);
                while (nowUs() < dueUs) {
                    LockSupport.parkNanos((dueUs - nowUs()) * 1000);
                }
                int partition = (int) (number % partitionCount);
                String label = topic + " " + partition + " " + number + " " + dueUs;
                String text = label + ".".repeat(size - label.length());
                byte[] value = text.getBytes(StandardCharsets.US_ASCII);
                var record = new ProducerRecord<byte[], byte[]>(topic, partition, null, value);
                producer.send(record, (metadata, problem) -> onDelivery(label, problem));
            }
        }
    }

    static long nowUs() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    static void onDelivery(String label, Exception problem) {
        if (problem != null) {
            problem.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        System.out.println(label + " " + nowUs());
    }
}
