// As python_driver.py, through Lettuce. Arguments: password, sentinels as HOST:PORT.
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.time.Duration;
import java.util.Arrays;
import java.util.Scanner;
import java.util.concurrent.CancellationException;

public class Sentinel {
  public static void main(String[] arguments) {
    var password = arguments[0].toCharArray();
    var timeout = Duration.ofSeconds(3);
    var uri = RedisURI.builder().withSentinelMasterId("mymaster").withPassword(password).withTimeout(timeout);
    for (var address : Arrays.copyOfRange(arguments, 1, arguments.length)) {
      var sentinel = RedisURI.create("redis://" + address);
      uri.withSentinel(RedisURI.builder(sentinel).withPassword(password).withTimeout(timeout).build());
    }
    var redis = MasterReplica.connect(RedisClient.create(), StringCodec.UTF8, uri.build()).sync();
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      var words = input.nextLine().split(" ");
      try {
        Object reply = switch (words[0]) {
          case "GET" -> redis.get(words[1]);
          case "SET" -> redis.set(words[1], words[2]);
          default -> redis.incr(words[1]);
        };
        System.out.println("+" + (reply == null ? "" : reply));
      } catch (RedisException | CancellationException error) {
        System.out.println("-" + error.toString().replace('\n', ' '));
      }
    }
    System.exit(0);
  }
}
