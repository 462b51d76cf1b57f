// The load of the benchmark's part `libraries`. testsuite/bench/src/libraries.rs describes the input and the output.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"idemd.example/idemd"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, address := context.Background(), os.Getenv("IDEMD_NODES")
	fingerprint, value := strings.Repeat("f", 64), strings.Repeat("r", 254)
	// Both limits are ten times their defaults, so that a busy machine causes no error.
	once := must(idemd.New(must(idemd.Open("redis://"+address, idemd.WithTimeout(time.Minute))), "payments:", idemd.WithSettleFor(5*time.Minute)))
	// The default pool has fewer connections than there are callers.
	client := redis.NewClient(&redis.Options{Addr: address, PoolSize: 100, ReadTimeout: time.Minute})
	ways := map[string]func(key string){
		"library": func(key string) {
			must(idemd.Run(ctx, once, key, fingerprint, func(context.Context) (string, error) { return value, nil }))
		},
		"manual": func(key string) {
			key, owner := "payments:"+key, rand.Text()
			must(client.Do(ctx, "IDEM", key, "BEGIN", fingerprint, owner, 86_400_000, "HOLD", 60_000).StringSlice())
			must(client.Do(ctx, "IDEM", key, "COMPLETE", fingerprint, owner, must(json.Marshal(value))).Bool())
		},
	}
	for {
		var way string
		var callers, ms int
		if _, err := fmt.Scan(&way, &callers, &ms); err != nil {
			return
		}
		var count atomic.Int64
		var group sync.WaitGroup
		end := time.Now().Add(time.Duration(ms) * time.Millisecond)
		for range callers {
			group.Go(func() {
				for again := true; again; again = time.Now().Before(end) {
					ways[way](strconv.FormatInt(count.Add(1), 10))
				}
			})
		}
		group.Wait()
		fmt.Println(count.Load())
	}
}
