// As python_driver.py, through Lettuce, Jedis or Redisson. Arguments: library, password, service, sentinels.
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Scanner;
import java.util.function.BiConsumer;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.config.Config;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.executors.RetryableCommandExecutor;
import redis.clients.jedis.providers.SentineledConnectionProvider;

public class Sentinel {
  record Commands(Function<String, Object> get, BiConsumer<String, String> set, Function<String, Object> incr) {}

  static Commands lettuce(String password, String service, List<String> addresses, boolean isMasterReplica) {
    var timeout = Duration.ofSeconds(3);
    var secret = password.toCharArray();
    var uri = RedisURI.builder().withSentinelMasterId(service).withPassword(secret).withTimeout(timeout);
    for (var address : addresses) {
      var sentinel = RedisURI.create("redis://" + address);
      uri.withSentinel(RedisURI.builder(sentinel).withPassword(secret).withTimeout(timeout).build());
    }
    var client = RedisClient.create();
    var redis = isMasterReplica
        ? MasterReplica.connect(client, StringCodec.UTF8, uri.build()).sync()
        : client.connect(uri.build()).sync();
    return new Commands(redis::get, redis::set, redis::incr);
  }

  static Commands jedis(String password, String service, List<String> addresses) {
    var config = DefaultJedisClientConfig.builder().password(password).build();
    var sentinels = new LinkedHashSet<>(addresses.stream().map(HostAndPort::from).toList());
    var provider = new SentineledConnectionProvider(service, config, sentinels, config);
    var redis = RedisSentinelClient.builder()
        .masterName(service)
        .sentinels(sentinels)
        .clientConfig(config)
        .connectionProvider(provider)
        .commandExecutor(new RetryableCommandExecutor(provider, 10, Duration.ofSeconds(10)))
        .build();
    return new Commands(redis::get, redis::set, redis::incr);
  }

  static Commands redisson(String password, String service, List<String> addresses) {
    var config = new Config().setPassword(password).setCodec(org.redisson.client.codec.StringCodec.INSTANCE);
    var servers = config.useSentinelServers().setMasterName(service).setSentinelPassword(password);
    addresses.forEach(each -> servers.addSentinelAddress("redis://" + each));
    var redis = Redisson.create(config);
    return new Commands(
        key -> redis.getBucket(key).get(),
        (key, value) -> redis.getBucket(key).set(value),
        key -> redis.getAtomicLong(key).incrementAndGet());
  }

  public static void main(String[] arguments) {
    var password = arguments[1];
    var service = arguments[2];
    var addresses = List.of(arguments).subList(3, arguments.length);
    var redis = switch (arguments[0]) {
      case "jedis" -> jedis(password, service, addresses);
      case "redisson" -> redisson(password, service, addresses);
      default -> lettuce(password, service, addresses, arguments[0].equals("lettuce-master-replica"));
    };
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      var words = input.nextLine().split(" ");
      try {
        Object reply = null;
        switch (words[0]) {
          case "GET" -> reply = redis.get().apply(words[1]);
          case "SET" -> redis.set().accept(words[1], words[2]);
          default -> reply = redis.incr().apply(words[1]);
        }
        System.out.println("+" + (reply == null ? "" : reply));
      } catch (RuntimeException error) {
        System.out.println("-" + error.toString().replace('\n', ' '));
      }
    }
    System.exit(0);
  }
}
