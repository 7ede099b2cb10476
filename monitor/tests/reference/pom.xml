<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries that Confluent's registry and serializers are built on. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ringlog.compat</groupId>
  <artifactId>decoding-reference</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.avro</groupId>
      <artifactId>avro</artifactId>
      <version>1.12.2</version>
    </dependency>
    <dependency>
      <groupId>com.google.protobuf</groupId>
      <artifactId>protobuf-java-util</artifactId>
      <version>4.37.1</version>
    </dependency>
    <dependency>
      <groupId>com.google.api.grpc</groupId>
      <artifactId>proto-google-common-protos</artifactId>
      <version>2.85.0</version>
    </dependency>
  </dependencies>
</project>
