import com.google.gson.*;
import com.google.protobuf.*;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.*;
import com.google.protobuf.util.JsonFormat;
import com.google.type.*;
import java.util.*;

/** Prints Protobuf schemas, each followed by random records and the values that Java reads. */
public class ProtobufRecords {
    static final Random RANDOM = new Random(1);
    static final Gson GSON = new GsonBuilder().serializeNulls().disableHtmlEscaping().create();
    static int count;

    public static void main(String[] args) throws Exception {
        count = Integer.parseInt(args[0]);
        for (Descriptor type : List.of(
            Color.getDescriptor(), com.google.type.Date.getDescriptor(), DateTime.getDescriptor(),
            Decimal.getDescriptor(), Expr.getDescriptor(), Fraction.getDescriptor(),
            Interval.getDescriptor(), LatLng.getDescriptor(), LocalizedText.getDescriptor(),
            Money.getDescriptor(), PhoneNumber.getDescriptor(), PostalAddress.getDescriptor(),
            Quaternion.getDescriptor(), TimeOfDay.getDescriptor(), Struct.getDescriptor())) {
            print("import public '" + type.getFile().getName() + "';", type);
        }
        for (EnumDescriptor type : List.of(
            CalendarPeriod.getDescriptor(), DayOfWeek.getDescriptor(), Month.getDescriptor())) {
            String file = type.getFile().getName(), name = type.getFullName();
            print("import '%s'; message M { repeated %s e = 1; }".formatted(file, name),
                build("field { name: 'e' number: 1 label: LABEL_REPEATED type_name: '" + name + "' }",
                    type.getFile()));
        }
        // protoc rejects these, but a registry builds its descriptors without protoc.
        print("message M { bool deleted = 1; string __deleted = 2; sint64 Deleted = 3; }", build("""
            field { name: 'deleted' number: 1 type: TYPE_BOOL }
            field { name: '__deleted' number: 2 type: TYPE_STRING }
            field { name: 'Deleted' number: 3 type: TYPE_SINT64 }"""));
        print("message M { A a = 1; B b = 2; enum A { X = 0; Y = 1; } enum B { Y = 2; X = 3; } }",
            build("""
            field { name: 'a' number: 1 type_name: 'A' } field { name: 'b' number: 2 type_name: 'B' }
            enum_type { name: 'A' value { name: 'X' number: 0 } value { name: 'Y' number: 1 } }
            enum_type { name: 'B' value { name: 'Y' number: 2 } value { name: 'X' number: 3 } }"""));
    }

    static Descriptor build(String body, FileDescriptor... imports) throws Exception {
        var file = FileDescriptorProto.newBuilder().setName("m.proto").setSyntax("proto3");
        TextFormat.merge(body, file.addMessageTypeBuilder().setName("M"));
        Arrays.stream(imports).forEach(it -> file.addDependency(it.getName()));
        return FileDescriptor.buildFrom(file.build(), imports).getMessageTypes().get(0);
    }

    static void print(String text, Descriptor type) throws Exception {
        print(Map.of("schemaType", "PROTOBUF", "schema", "syntax = 'proto3'; " + text));
        var printer = JsonFormat.printer().preservingProtoFieldNames().alwaysPrintFieldsWithNoPresence();
        for (int index = 0; index < count; index++) {
            // A reader merges concatenated messages.
            ByteString data = random(type, 0).toByteString().concat(random(type, 0).toByteString());
            byte[] indexed = ByteString.copyFrom(new byte[1]).concat(data).toByteArray();
            String json = printer.print(DynamicMessage.parseFrom(type, data));
            print(Map.of("data", Base64.getEncoder().encodeToString(indexed),
                "type", type.getFullName(), "value", JsonParser.parseString(json)));
        }
    }

    static void print(Map<String, Object> line) {
        System.out.println(GSON.toJson(new TreeMap<>(line)));
    }

    static Message random(Descriptor type, int depth) {
        var message = DynamicMessage.newBuilder(type);
        for (FieldDescriptor field : type.getFields()) {
            for (int left = depth > 5 ? 0 : RANDOM.nextInt(3); left > 0; left--) {
                Object value = switch (field.getJavaType()) {
                    case INT -> RANDOM.nextInt(1_000_000_000);
                    case LONG -> RANDOM.nextLong(1L << 37);
                    case FLOAT -> RANDOM.nextInt(999) / 8f;
                    case DOUBLE -> RANDOM.nextInt() / 8d;
                    case BOOLEAN -> RANDOM.nextBoolean();
                    case STRING -> "é" + RANDOM.nextInt(9);
                    case BYTE_STRING -> ByteString.copyFromUtf8("b");
                    case ENUM -> field.getEnumType().getValues()
                        .get(RANDOM.nextInt(field.getEnumType().getValues().size()));
                    case MESSAGE -> random(field.getMessageType(), depth + 1);
                };
                if (field.isRepeated()) message.addRepeatedField(field, value);
                else message.setField(field, value);
            }
        }
        return message.build();
    }
}
