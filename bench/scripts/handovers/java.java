import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java clients of bench/handovers, which describes their interface. */
record HandoverClient(String bootstrap, String role, int number, int partitionCount) {
    static final Duration INTERVAL = Duration.ofMillis(200);

    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> exit(failure));
        int partitionCount = Integer.parseInt(arguments[2]);
        for (String role : List.of(arguments).subList(3, arguments.length)) {
            for (int number = 0; number < Integer.parseInt(arguments[1]); number++) {
                var client = new HandoverClient(arguments[0], role, number, partitionCount);
                new Thread(client::run, client.name()).start();
            }
        }
    }

    static void exit(Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    String name() {
        return "java-" + role + "-" + number;
    }

    Map<String, Object> settings(Map<String, Object> more) {
        var settings = new HashMap<>(more);
        settings.put("bootstrap.servers", bootstrap);
        settings.put("client.id", name());
        return settings;
    }

    KafkaProducer<String, String> producer(Map<String, Object> more) {
        return new KafkaProducer<>(settings(more), new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(String protocol) {
        var text = new StringDeserializer();
        Map<String, Object> more =
            Map.of("group.id", name(), "group.protocol", protocol, "enable.auto.commit", false);
        return new KafkaConsumer<>(settings(more), text, text);
    }

    void report(int partition) {
        IO.println(role + " " + number + " " + partition + " " + System.currentTimeMillis());
    }

    void warn(KafkaException failure) {
        System.err.println(System.currentTimeMillis() + " " + name() + " " + failure);
    }

    void run() {
        switch (role) {
            case "produce" -> produce();
            case "transact" -> transact();
            case "share" -> share();
            default -> consume();
        }
    }

    void produce() {
        var producer = producer(Map.of());
        while (true) {
            for (int partition = 0; partition < partitionCount; partition++) {
                producer.send(new ProducerRecord<>("in", partition, null, "x"), (sent, failure) -> {
                    if (failure != null) {
                        exit(failure);
                    }
                    report(sent.partition());
                });
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    void transact() {
        var group = consumer("classic").groupMetadata();
        var producer = producer(Map.of("transactional.id", name()));
        producer.initTransactions();
        for (long offset = 0; ; offset++) {
            producer.beginTransaction();
            try {
                for (int partition = 0; partition < partitionCount; partition++) {
                    producer.send(new ProducerRecord<>("out", partition, null, "x"));
                }
                var offsets = Map.of(new TopicPartition("in", 0), new OffsetAndMetadata(offset));
                producer.sendOffsetsToTransaction(offsets, group);
                producer.commitTransaction();
                for (int partition = 0; partition < partitionCount; partition++) {
                    report(partition);
                }
            } catch (KafkaException failure) {
                warn(failure);
                // This throws in turn if the failure is fatal.
                producer.abortTransaction();
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    /** The role is the group's protocol. */
    void consume() {
        var consumer = consumer(role);
        consumer.subscribe(List.of("in"));
        while (true) {
            var partitions = consumer.poll(INTERVAL).partitions();
            try {
                consumer.commitSync();
                partitions.forEach(it -> report(it.partition()));
            } catch (CommitFailedException | RebalanceInProgressException failure) {
                warn(failure);
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    void share() {
        var text = new StringDeserializer();
        var consumer = new KafkaShareConsumer<>(settings(Map.of("group.id", name())), text, text);
        consumer.subscribe(List.of("in"));
        while (true) {
            try {
                // A poll with a timeout spins until the consumer has joined.
                consumer.poll(Duration.ZERO);
                consumer.commitSync().forEach((partition, failure) -> {
                    if (failure.isEmpty()) {
                        report(partition.partition());
                    }
                });
            } catch (KafkaException failure) {
                warn(failure);
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }
}
