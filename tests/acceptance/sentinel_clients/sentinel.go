// As python_driver.py, through go-redis. Arguments: password, service, sentinels as HOST:PORT.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:       os.Args[2],
		SentinelAddrs:    os.Args[3:],
		Password:         os.Args[1],
		SentinelPassword: os.Args[1],
		ReadTimeout:      time.Second,
	})
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var words []any
		for _, word := range strings.Fields(input.Text()) {
			words = append(words, word)
		}
		switch reply, err := client.Do(context.Background(), words...).Result(); err {
		case nil:
			fmt.Printf("+%v\n", reply)
		case redis.Nil:
			fmt.Println("+")
		default:
			fmt.Printf("-%q\n", err.Error())
		}
	}
}
