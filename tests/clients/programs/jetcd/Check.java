import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.options.GetOption;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

/** Drives Lock and Election at the endpoints in the arguments. */
public class Check {
  /** Only a hang reaches it. */
  static final int DEADLINE_S = 90;

  public static void main(String[] endpoints) {
    // The client's threads would keep the process alive after a failure.
    try (Client client = Client.builder().endpoints(endpoints).build()) {
      lock(client);
      election(client);
    } catch (Throwable failure) {
      failure.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  static void lock(Client client) throws Exception {
    var locks = client.getLockClient();
    var name = bytes("lock");
    var first = await(locks.lock(name, lease(client)));
    long secondLease = lease(client);
    var second = locks.lock(name, secondLease);
    awaitKeys(client, "lock/", 2);
    var third = locks.lock(name, lease(client));
    awaitKeys(client, "lock/", 3);
    require(!second.isDone(), "the second caller waits");
    await(locks.unlock(first.getKey()));
    require(await(second).getKey().equals(bytes("lock/" + Long.toHexString(secondLease))), "the key names the lease");
    require(!third.isDone(), "the third caller waits");
    await(client.getLeaseClient().revoke(secondLease));
    await(third);
    System.out.println("ok a lock passes on in order: after an unlock, and after the end of a lease");
  }

  static void election(Client client) throws Exception {
    var election = client.getElectionClient();
    var name = bytes("election");
    requireFailure(election.leader(name), NoLeaderException.class);
    var first = await(election.campaign(name, lease(client), bytes("first"))).getLeader();
    var observed = observe(election, name);
    requireNext(observed, "first");
    var second = election.campaign(name, lease(client), bytes("second"));
    awaitKeys(client, "election/", 2);
    await(election.proclaim(first, bytes("proclaimed")));
    requireNext(observed, "proclaimed");
    require(!second.isDone(), "the second candidate waits");
    await(election.resign(first));
    await(second);
    requireNext(observed, "second");
    require(await(election.leader(name)).getKv().getValue().equals(bytes("second")), "the second candidate leads");
    requireFailure(election.proclaim(first, bytes("late")), NotLeaderException.class);
    System.out.println("ok campaign, observe, proclaim, resign, and the exceptions for no leader and a former one");
  }

  static BlockingQueue<String> observe(Election election, ByteSequence name) {
    var observed = new LinkedBlockingQueue<String>();
    election.observe(name, new Election.Listener() {
      public void onNext(LeaderResponse response) {
        observed.add(response.getKv().getValue().toString(UTF_8));
      }

      public void onError(Throwable error) {
        observed.add(error.toString());
      }

      public void onCompleted() {
        observed.add("the end of the stream");
      }
    });
    return observed;
  }

  static long lease(Client client) throws Exception {
    return await(client.getLeaseClient().grant(600)).getID();
  }

  static void awaitKeys(Client client, String prefix, int count) throws Exception {
    long deadline = System.nanoTime() + SECONDS.toNanos(DEADLINE_S);
    var option = GetOption.builder().isPrefix(true).build();
    while (await(client.getKVClient().get(bytes(prefix), option)).getCount() != count) {
      require(System.nanoTime() - deadline < 0, prefix + " has " + count + " keys");
      Thread.sleep(20);
    }
  }

  static void requireNext(BlockingQueue<String> observed, String value) throws Exception {
    String next = observed.poll(DEADLINE_S, SECONDS);
    require(value.equals(next), "the observer sees " + value + ", not " + next);
  }

  static void requireFailure(Future<?> call, Class<?> expected) throws Exception {
    try {
      await(call);
    } catch (ExecutionException failure) {
      require(expected.isInstance(failure.getCause()), expected + ", not " + failure.getCause());
      return;
    }
    throw new AssertionError("expected: " + expected);
  }

  static void require(boolean holds, String what) {
    if (!holds) {
      throw new AssertionError("expected: " + what);
    }
  }

  static <T> T await(Future<T> future) throws Exception {
    return future.get(DEADLINE_S, SECONDS);
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }
}
