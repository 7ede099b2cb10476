import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/** Prints each schema of avro-schemas.txt, then random records and the values that Java reads. */
public class AvroRecords {
    static final Random RANDOM = new Random(1);
    static final Gson GSON = new GsonBuilder().serializeNulls().disableHtmlEscaping().create();

    public static void main(String[] args) throws Exception {
        var model = new GenericData();
        model.setFastReaderEnabled(false);
        model.addLogicalTypeConversion(new Conversions.DecimalConversion());
        model.addLogicalTypeConversion(new Conversions.UUIDConversion());
        model.addLogicalTypeConversion(new TimeConversions.DateConversion());
        for (String text : Files.readString(Path.of("avro-schemas.txt")).split("\n\n")) {
            // The settings with which Confluent's registry reads a stored schema.
            var parser = new Schema.Parser(NameValidator.NO_VALIDATION).setValidateDefaults(false);
            Schema schema = parser.parse(text);
            print(Map.of("schemaType", "AVRO", "schema", text));
            for (int index = 0; index < Integer.parseInt(args[0]); index++) {
                var out = new ByteArrayOutputStream();
                Encoder encoder = index % 2 == 0 ? EncoderFactory.get().binaryEncoder(out, null)
                    : EncoderFactory.get().blockingBinaryEncoder(out, null);
                new GenericDatumWriter<>(schema).write(random(schema, 0), encoder);
                encoder.flush();
                var read = new GenericDatumReader<GenericRecord>(schema, schema, model)
                    .read(null, DecoderFactory.get().binaryDecoder(out.toByteArray(), null));
                print(Map.of("data", plain(ByteBuffer.wrap(out.toByteArray())),
                    "type", read.getSchema().getFullName(), "value", plain(read)));
            }
        }
    }

    static void print(Map<String, Object> line) {
        System.out.println(GSON.toJson(new TreeMap<>(line)));
    }

    static <T> T pick(List<T> choices) {
        return choices.get(RANDOM.nextInt(choices.size()));
    }

    static byte[] bytes(int size) {
        var bytes = new byte[size];
        RANDOM.nextBytes(bytes);
        return bytes;
    }

    static Object random(Schema schema, int depth) {
        int count = depth > 3 ? 0 : RANDOM.nextInt(3);
        return switch (schema.getType()) {
            case NULL -> null;
            case BOOLEAN -> RANDOM.nextBoolean();
            case INT -> RANDOM.nextInt() >> 13;
            case LONG -> RANDOM.nextLong();
            case FLOAT -> RANDOM.nextInt(999) / 8f;
            case DOUBLE -> RANDOM.nextInt() / 8d;
            case STRING -> pick(List.of("", "\"\n", "东京"));
            case BYTES -> ByteBuffer.wrap(bytes(1 + RANDOM.nextInt(12)));
            case FIXED -> new GenericData.Fixed(schema, bytes(schema.getFixedSize()));
            case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols()));
            case UNION -> random(pick(schema.getTypes()), depth);
            case ARRAY -> Collections.nCopies(count, schema.getElementType()).stream()
                .map(it -> random(it, depth + 1)).toList();
            case MAP -> {
                var map = new TreeMap<String, Object>();
                while (map.size() < count) {
                    map.put("k" + map.size(), random(schema.getValueType(), depth + 1));
                }
                yield map;
            }
            case RECORD -> {
                var record = new GenericData.Record(schema);
                schema.getFields().forEach(it -> record.put(it.pos(), random(it.schema(), depth + 1)));
                yield record;
            }
        };
    }

    static Object plain(Object value) {
        var object = new TreeMap<String, Object>();
        if (value instanceof GenericRecord it) {
            it.getSchema().getFields().forEach(f -> object.put(f.name(), plain(it.get(f.pos()))));
            return object;
        }
        if (value instanceof Map<?, ?> it) {
            it.forEach((key, item) -> object.put(key.toString(), plain(item)));
            return object;
        }
        if (value instanceof List<?> it) return it.stream().map(AvroRecords::plain).toList();
        if (value instanceof GenericFixed it) return Base64.getEncoder().encodeToString(it.bytes());
        if (value instanceof ByteBuffer it) return Base64.getEncoder().encodeToString(it.array());
        boolean isJson = value == null || value instanceof Number || value instanceof Boolean;
        return isJson ? value : value.toString();
    }
}
