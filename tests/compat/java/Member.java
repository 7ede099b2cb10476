import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import sun.misc.Signal;

/** Consumes in a group and commits until SIGTERM. docs/testing.md describes input and output. */
public final class Member implements ConsumerRebalanceListener {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(200);
    private static volatile boolean stopping;

    private final String name;
    /** The next offset of each partition that has records to commit. */
    private final Map<TopicPartition, OffsetAndMetadata> pending = new HashMap<>();

    private Member(String name) {
        this.name = name;
    }

    public static void main(String[] arguments) throws IOException {
        Signal.handle(new Signal("TERM"), signal -> stopping = true);
        JsonNode options = JSON.readTree(System.in);
        Properties properties = JSON.treeToValue(options.get("properties"), Properties.class);
        Member member = new Member(options.get("name").asText());
        StringDeserializer text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(properties, text, text)) {
            if (options.hasNonNull("pattern")) {
                consumer.subscribe(new SubscriptionPattern(options.get("pattern").asText()), member);
            } else {
                List<String> topics = new ArrayList<>();
                options.get("subscribe").forEach(topic -> topics.add(topic.asText()));
                consumer.subscribe(topics, member);
            }
            while (!stopping) {
                consumer.poll(POLL_TIMEOUT).forEach(member::consumed);
                member.commit(consumer);
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> emit(event("assigned", partition)));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        pending.keySet().removeAll(partitions);
        partitions.forEach(partition -> emit(event("revoked", partition)));
    }

    private void consumed(ConsumerRecord<String, String> record) {
        TopicPartition partition = new TopicPartition(record.topic(), record.partition());
        emit(event("record", partition).put("o", record.offset()).put("t", record.timestamp())
            .put("k", record.key()).put("v", record.value()));
        pending.put(partition, new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), ""));
    }

    /** Commits the pending offsets. They stay pending if the commit fails. */
    private void commit(KafkaConsumer<String, String> consumer) {
        if (pending.isEmpty()) {
            return;
        }
        Map<TopicPartition, OffsetAndMetadata> offsets = Map.copyOf(pending);
        try {
            consumer.commitSync(offsets);
        } catch (KafkaException failure) {
            System.err.println(failure);
            return;
        }
        pending.clear();
        offsets.forEach((partition, next) ->
            emit(event("committed", partition).put("o", next.offset())));
    }

    private ObjectNode event(String kind, TopicPartition partition) {
        return JSON.createObjectNode().put("member", name).put("event", kind)
            .put("topic", partition.topic()).put("p", partition.partition());
    }

    /** Prints an event with one write, because all members append to the same file. */
    private static void emit(ObjectNode event) {
        System.out.writeBytes((event + "\n").getBytes(StandardCharsets.UTF_8));
        System.out.flush();
    }
}
