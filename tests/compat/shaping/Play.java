import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Plays scripts of loads.py with the Java client. The arguments are those of player.py. */
public class Play {
    static final int TIMEOUT_S = 60;

    public static void main(String[] arguments) throws Exception {
        int count = arguments.length - 2;
        var start = new CyclicBarrier(count);
        var pool = Executors.newFixedThreadPool(count);
        List<Future<Void>> players = new ArrayList<>();
        for (int number = 0; number < count; number++) {
            String properties = arguments[1].replace("%d", String.valueOf(number));
            Path script = Path.of(arguments[2 + number]);
            players.add(pool.submit(() -> play(arguments[0], properties, script, start)));
        }
        pool.shutdown();
        for (var player : players) {
            player.get();
        }
    }

    static Void play(String topic, String properties, Path script, CyclicBarrier start)
            throws Exception {
        var settings = new Properties();
        for (String each : properties.split(",")) {
            settings.put(each.split("=")[0], each.split("=")[1]);
        }
        var lines = Files.readAllLines(script).stream().map(it -> it.split("\t", -1)).toList();
        boolean isTransactional = settings.containsKey("transactional.id");
        boolean isOpen = false;
        var failure = new AtomicReference<Exception>();
        try (var producer =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor(topic);
            if (isTransactional) {
                producer.initTransactions();
            }
            start.await(TIMEOUT_S, TimeUnit.SECONDS);
            long started = System.nanoTime();
            for (String[] line : lines) {
                LockSupport.parkNanos(started + 1000 * Long.parseLong(line[0]) - System.nanoTime());
                if (line[2].isEmpty()) {
                    producer.commitTransaction();
                    isOpen = false;
                    continue;
                }
                if (isTransactional && !isOpen) {
                    producer.beginTransaction();
                    isOpen = true;
                }
                producer.send(
                        new ProducerRecord<>(topic, line[1].isEmpty() ? null : line[1], line[2]),
                        (metadata, error) -> failure.compareAndSet(null, error));
            }
            if (isOpen) {
                producer.commitTransaction();
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        return null;
    }
}
