// Benchmark driver for Redisson and Curator; see ../../README.md.
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

public final class Driver {
    static final int LEASE_MS = 10000, PERMITS = 4, WRITE_EVERY = 10;
    static final Map<String, RedissonClient> redissons = new HashMap<>();
    static final Map<String, CuratorFramework> curators = new HashMap<>();
    static final List<Hold> held = new ArrayList<>();
    static final ExecutorService threads = Executors.newCachedThreadPool();

    record Hold(AutoCloseable release, BooleanSupplier isHeld) {}

    interface Lock {
        Hold acquire(int turn) throws Exception;
    }

    static RedissonClient redisson(String url, int index) {
        return redissons.computeIfAbsent(index + url, unused -> {
            var config = new Config().setLockWatchdogTimeout(LEASE_MS);
            var parts = url.split("/");
            if (url.startsWith("redis+sentinel:")) {
                for (var host : parts[2].split(","))
                    config.useSentinelServers().setMasterName(parts[3]).addSentinelAddress("redis://" + host);
            } else {
                config.useSingleServer().setAddress(url);
            }
            return Redisson.create(config);
        });
    }

    static CuratorFramework curator(String url, int index) {
        return curators.computeIfAbsent(index + url, unused -> {
            var client = CuratorFrameworkFactory.newClient(url.split("/")[2], LEASE_MS, LEASE_MS, new RetryOneTime(100));
            client.start();
            return client;
        });
    }

    static Hold acquire(RLock lock) {
        lock.lock();
        return new Hold(lock::unlock, lock::isHeldByCurrentThread);
    }

    static Lock newLock(String library, String url, int index, String key, String mode) {
        if (library.equals("curator")) {
            var mutex = new InterProcessMutex(curator(url, index), "/" + key);
            return turn -> {
                mutex.acquire();
                return new Hold(mutex::release, mutex::isAcquiredInThisProcess);
            };
        }
        var client = redisson(url, index);
        if (mode.equals("semaphore")) {
            var semaphore = client.getPermitExpirableSemaphore(key);
            semaphore.trySetPermits(PERMITS);
            return turn -> {
                var permit = semaphore.acquire(LEASE_MS, TimeUnit.MILLISECONDS);
                return new Hold(() -> semaphore.release(permit), null);
            };
        }
        if (mode.equals("read-write")) {
            var pair = client.getReadWriteLock(key);
            RLock read = pair.readLock(), write = pair.writeLock();
            return turn -> acquire(turn % WRITE_EVERY == 0 ? write : read);
        }
        var lock = library.equals("redisson-fair") ? client.getFairLock(key) : client.getLock(key);
        return turn -> acquire(lock);
    }

    static String run(String library, String url, String key, Scanner args) throws Exception {
        int callers = args.nextInt(), keys = args.nextInt(), clients = args.nextInt();
        long durationMs = args.nextInt(), holdMs = args.nextInt();
        var mode = args.next();
        var locks = new ArrayList<Lock>();
        for (int i = 0; i < callers; i++)
            locks.add(newLock(library, url, i % clients, key + "-" + i % keys, mode));

        AtomicInteger grants = new AtomicInteger(), handoffs = new AtomicInteger(), lastHolder = new AtomicInteger();
        var tasks = new ArrayList<Callable<Long>>();
        long end = System.nanoTime() + durationMs * 1000000;
        for (var lock : locks) {
            int id = tasks.size();
            tasks.add(() -> {
                long maxWait = 0, start;
                for (int turn = id; (start = System.nanoTime()) < end; turn++) {
                    var hold = lock.acquire(turn);
                    long now = System.nanoTime();
                    maxWait = Math.max(maxWait, now - start);
                    if (now < end) {
                        grants.incrementAndGet();
                        if (lastHolder.getAndSet(id) != id)
                            handoffs.incrementAndGet();
                    }
                    if (holdMs > 0)
                        Thread.sleep(holdMs);
                    hold.release.close();
                }
                return maxWait;
            });
        }
        long maxWait = 0;
        for (var result : threads.invokeAll(tasks))
            maxWait = Math.max(maxWait, result.get());
        return grants + " " + handoffs + " " + maxWait / 1000;
    }

    static Object execute(Scanner input) throws Exception {
        String command = input.next(), library = input.next(), url = input.next(), key = input.next();
        return switch (command) {
            case "run" -> run(library, url, key, input);
            case "hold" -> {
                for (int count = input.nextInt(); held.size() < count;)
                    held.add(newLock(library, url, 0, key + "-" + held.size(), "exclusive").acquire(0));
                yield held.size();
            }
            case "check" -> held.stream().filter(hold -> hold.isHeld.getAsBoolean()).count();
            case "try" -> redisson(url, 1).getLock(key + "-0").tryLock(1, TimeUnit.SECONDS) ? 1 : 0;
            default -> throw new IllegalArgumentException("unknown command " + command);
        };
    }

    public static void main(String[] argv) {
        try (var input = new Scanner(System.in)) {
            while (input.hasNext())
                System.out.println(execute(input));
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }
}
