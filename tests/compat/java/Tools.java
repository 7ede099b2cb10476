import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.Map;

/**
 * Runs many of Kafka's command line tools in one JVM. Each input line is a JSON array of a main
 * class and its arguments. Each output line is a JSON object with the exit code and the output.
 */
public final class Tools {
    /** The current tool's first exit code. Some tools catch the exit and exit again. */
    private static Integer exitCode;

    public static void main(String[] arguments) throws IOException, ReflectiveOperationException {
        interceptExit();
        ObjectMapper json = new ObjectMapper();
        PrintStream results = System.out;
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            results.println(json.writeValueAsString(run(json.readValue(line, String[].class))));
        }
    }

    /** Uses reflection, because this file is compiled against an older release than the tools'. */
    private static void interceptExit() throws ReflectiveOperationException {
        Class<?> exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        Class<?>[] procedure = {Class.forName(exit.getName() + "$Procedure")};
        Object handler = Proxy.newProxyInstance(exit.getClassLoader(), procedure, (p, m, args) -> {
            exitCode = exitCode == null ? (Integer) args[0] : exitCode;
            throw new Error("exit");
        });
        exit.getMethod("setExitProcedure", procedure).invoke(null, handler);
    }

    private static Map<String, Object> run(String[] command) throws ReflectiveOperationException {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        System.setOut(new PrintStream(output, true));
        System.setErr(System.out);
        exitCode = null;
        Object arguments = Arrays.copyOfRange(command, 1, command.length);
        try {
            Class.forName(command[0]).getMethod("main", String[].class).invoke(null, arguments);
        } catch (InvocationTargetException failure) {
            if (exitCode == null) {
                failure.getCause().printStackTrace();
                exitCode = 1;
            }
        }
        return Map.of("code", exitCode == null ? 0 : exitCode, "output", output.toString());
    }
}
