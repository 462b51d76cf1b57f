package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
)

func main() {
	for _, protocol := range []int{2, 3} {
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Getenv("PORT"), Protocol: protocol})
		for _, slots := range client.ClusterSlots(context.Background()).Val() {
			fmt.Println(slots.Start, slots.End, strings.Split(slots.Nodes[0].Addr, ":")[1])
		}
		for _, shard := range client.ClusterShards(context.Background()).Val() {
			fmt.Println(shard.Slots[0].Start, shard.Slots[0].End, shard.Nodes[0].Port)
		}
	}
}
