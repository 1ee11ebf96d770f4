import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

/** Arguments: SERVER PATH. Runs "try", "acquire" or "release" from stdin and prints the state. */
public class CuratorLock {
    public static void main(String[] args) throws Exception {
        try (var client = CuratorFrameworkFactory.newClient(args[0], new RetryOneTime(100))) {
            client.start();
            var mutex = new InterProcessMutex(client, args[1]);
            for (var input = new Scanner(System.in); input.hasNext();) {
                switch (input.next()) {
                    case "try" -> mutex.acquire(0, TimeUnit.SECONDS);
                    case "acquire" -> mutex.acquire();
                    default -> mutex.release();
                }
                System.out.println(mutex.isAcquiredInThisProcess() ? "held" : "not held");
            }
        }
    }
}
