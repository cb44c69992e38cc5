// Runs the requests of load.py through Lettuce, set up as the manual says. Arguments: host, port, password, CA file.
import com.google.gson.GsonBuilder;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisFuture;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SslOptions;
import io.lettuce.core.TimeoutOptions;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.async.RedisClusterAsyncCommands;
import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.resource.Delay;
import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;

public class Main {
  record Request(String operation, List<String[]> commands) {}

  static RedisClusterAsyncCommands<String, String> connect(String host, int port, String password, String caFile) {
    var uri = RedisURI.Builder.redis(host, port).withSsl(true).withPassword(password.toCharArray()).build();
    var refresh = ClusterTopologyRefreshOptions.builder()
        .enableAllAdaptiveRefreshTriggers()
        .enablePeriodicRefresh(Duration.ofSeconds(5));
    var resources = ClientResources.builder().reconnectDelay(Delay.constant(Duration.ofMillis(500))).build();
    var client = RedisClusterClient.create(resources, uri);
    client.setOptions(ClusterClientOptions.builder()
        .topologyRefreshOptions(refresh.build())
        .timeoutOptions(TimeoutOptions.enabled(Duration.ofSeconds(3)))
        .sslOptions(SslOptions.builder().trustManager(new File(caFile)).handshakeTimeout(Duration.ofSeconds(60)).build())
        .build());
    return client.connect().async();
  }

  static RedisFuture<?> send(RedisClusterAsyncCommands<String, String> cluster, String[] words) {
    return switch (words[0]) {
      case "GET" -> cluster.get(words[1]);
      case "SET" -> cluster.set(words[1], words[2]);
      case "INCR" -> cluster.incr(words[1]);
      case "RPUSH" -> cluster.rpush(words[1], words[2]);
      default -> throw new IllegalArgumentException(words[0]);
    };
  }

  // Lettuce has no transactions in cluster mode, and routes each command by itself. So they run one by one.
  static Object run(RedisClusterAsyncCommands<String, String> cluster, Request request) throws Exception {
    var replies = new ArrayList<Object>();
    for (var words : request.commands()) replies.add(send(cluster, words).get());
    return request.operation().equals("call") ? replies.get(0) : replies;
  }

  public static void main(String[] arguments) throws Exception {
    var cluster = connect(arguments[0], Integer.parseInt(arguments[1]), arguments[2], arguments[3]);
    var json = new GsonBuilder().serializeNulls().create();
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      var request = json.fromJson(input.nextLine(), Request.class);
      try {
        System.out.println(json.toJson(Collections.singletonMap("reply", run(cluster, request))));
      } catch (ExecutionException | RedisException error) {
        System.out.println(json.toJson(Map.of("error", error.toString())));
      }
    }
  }
}
