import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image, prints its address, and stops it at the end of standard input. */
public class Start {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            kafka.start();
            System.out.println("bootstrap " + kafka.getBootstrapServers());
            System.in.readAllBytes();
        }
    }
}
