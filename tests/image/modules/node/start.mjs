// Starts an image, prints its address, and stops it at the end of standard input.
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

// Podman 4.3 reports the image's unpublished ports as bindings, for which the module would wait.
const kafka = await new KafkaContainer(process.argv[2]).withExposedPorts(9092, 8048).start();
console.log(`bootstrap ${kafka.getHost()}:${kafka.getMappedPort(9093)}`);
await text(process.stdin);
await kafka.stop();
