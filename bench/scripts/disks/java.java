import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Produces with Kafka's Java client. clients.py describes its arguments and output. */
class JavaLoad {
    static final int STEP_US = 100;
    static final int STEP_COUNT = 1_200_000;
    static final long IDLE_NS = 1_000_000;

    final AtomicLongArray countsByStep = new AtomicLongArray(STEP_COUNT);
    final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    final String topic;
    final boolean isKeyed;
    final byte[] value;
    final double ratePerProducer;
    final long started;
    final long measuredFrom;
    final long measuredUntil;

    public static void main(String[] arguments) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, problem) -> fail(problem));
        new JavaLoad(arguments).run();
    }

    static void fail(Throwable problem) {
        problem.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    JavaLoad(String[] arguments) {
        topic = arguments[1];
        int producerCount = Integer.parseInt(arguments[2]);
        isKeyed = Boolean.parseBoolean(arguments[3]);
        value = new byte[Integer.parseInt(arguments[5])];
        var random = new SplittableRandom(0);
        for (int index = 0; index < value.length; index++) {
            value[index] = (byte) ('A' + random.nextInt(26));
        }
        ratePerProducer = Double.parseDouble(arguments[6]) / producerCount;
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "enable.idempotence", arguments[4]);
        for (int index = 0; index < producerCount; index++) {
            var serializer = new ByteArraySerializer();
            producers.add(new KafkaProducer<>(settings, serializer, serializer));
            producers.get(index).partitionsFor(topic);
        }

        double warmupSeconds = Double.parseDouble(arguments[7]);
        started = System.nanoTime();
        System.out.printf(Locale.ROOT, "%.3f%n", System.currentTimeMillis() / 1e3 + warmupSeconds);
        measuredFrom = started + (long) (warmupSeconds * 1e9);
        measuredUntil = measuredFrom + (long) (Double.parseDouble(arguments[8]) * 1e9);
    }

    void run() throws InterruptedException {
        for (var producer : producers) {
            new Thread(() -> produce(producer)).start();
        }
        Thread.sleep(Math.max(measuredUntil - System.nanoTime(), 0) / 1_000_000 + 1);
        var lines = new StringBuilder();
        for (int step = 0; step < STEP_COUNT; step++) {
            long count = countsByStep.get(step);
            if (count > 0) {
                lines.append(step * STEP_US).append(' ').append(count).append('\n');
            }
        }
        System.out.print(lines);
        System.out.flush();
        // Closing the producers would wait for their queues.
        Runtime.getRuntime().halt(0);
    }

    void produce(KafkaProducer<byte[], byte[]> producer) {
        var random = new SplittableRandom(producers.indexOf(producer));
        for (long sentCount = 0; System.nanoTime() < measuredUntil; sentCount++) {
            long due = ratePerProducer > 0
                ? started + (long) (sentCount * 1e9 / ratePerProducer)
                : System.nanoTime();
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(IDLE_NS);
            }
            byte[] key = isKeyed ? ByteBuffer.allocate(4).putInt(random.nextInt()).array() : null;
            var record = new ProducerRecord<>(topic, key, value);
            producer.send(record, (metadata, problem) -> onDelivery(due, problem));
        }
    }

    void onDelivery(long due, Exception problem) {
        if (problem != null) {
            fail(problem);
        }
        long now = System.nanoTime();
        if (now >= measuredFrom && now < measuredUntil) {
            long step = (now - due) / 1000 / STEP_US;
            countsByStep.incrementAndGet((int) Math.min(step, STEP_COUNT - 1));
        }
    }
}
