// Benchmark driver for the Go libraries; see ../../README.md.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/redigo"
	redigoredis "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const lease = 10 * time.Second

type lock struct {
	release func() error
	lost    <-chan struct{} // nil if the library has no watchdog
}

type acquireFunc func(ctx context.Context, key string, caller int) (lock, error)

var background = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func openRedsync(hosts []string, failFast bool) acquireFunc {
	var pools []redsyncredis.Pool
	for _, host := range hosts {
		var timeout time.Duration
		if len(hosts) > 1 { // Redlock calls for a short timeout per node.
			timeout = 50 * time.Millisecond
		}
		dial := func() (redigoredis.Conn, error) {
			return redigoredis.Dial("tcp", host, redigoredis.DialReadTimeout(timeout),
				redigoredis.DialConnectTimeout(timeout))
		}
		pools = append(pools, redigo.NewPool(&redigoredis.Pool{MaxIdle: 64, MaxActive: 64, Dial: dial}))
	}
	client := redsync.New(pools...)
	return func(ctx context.Context, key string, _ int) (lock, error) {
		mutex := client.NewMutex(key, redsync.WithExpiry(lease), redsync.WithTries(1e6),
			redsync.WithFailFast(failFast))
		return lock{release: func() error { _, err := mutex.Unlock(); return err }}, mutex.LockContext(ctx)
	}
}

func openRedislock(hosts []string) acquireFunc {
	client := redislock.New(redis.NewClient(&redis.Options{Addr: hosts[0]}))
	options := redislock.Options{RetryStrategy: redislock.LinearBackoff(100 * time.Millisecond)}
	return func(ctx context.Context, key string, _ int) (lock, error) {
		held, err := client.Obtain(ctx, key, lease, &options)
		return lock{release: func() error { return held.Release(background) }}, err
	}
}

// Without noLoop, each renewal invalidates the client's own cache entry and causes another renewal.
// With it, waiters can miss a release and hang, so it is only for uncontended workloads.
func openRueidis(hosts []string, noLoop bool) acquireFunc {
	client := must(rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: hosts},
		KeyMajority:  1, KeyValidity: lease, TryNextAfter: 5 * time.Second, NoLoopTracking: noLoop,
	}))
	return func(ctx context.Context, key string, _ int) (lock, error) {
		held, cancel, err := client.WithContext(ctx, key)
		if err != nil {
			return lock{}, err
		}
		return lock{func() error { cancel(); return nil }, held.Done()}, nil
	}
}

func openEtcd(hosts []string) acquireFunc {
	client := must(etcd.New(etcd.Config{Endpoints: hosts}))
	var sessions [64]*concurrency.Session // Callers that share a session do not exclude each other.
	return func(_ context.Context, key string, caller int) (lock, error) {
		if sessions[caller] == nil {
			sessions[caller] = must(concurrency.NewSession(client, concurrency.WithTTL(int(lease.Seconds()))))
		}
		mutex := concurrency.NewMutex(sessions[caller], key)
		return lock{func() error { return mutex.Unlock(background) }, sessions[caller].Done()}, mutex.Lock(background)
	}
}

func open(library, url string) acquireFunc {
	hosts := strings.Split(strings.Split(url, "/")[2], ",")
	switch library {
	case "redsync", "redsync-failfast":
		return openRedsync(hosts, library == "redsync-failfast")
	case "redislock":
		return openRedislock(hosts)
	case "rueidislock", "rueidislock-noloop":
		return openRueidis(hosts, library == "rueidislock-noloop")
	case "etcd-mutex":
		return openEtcd(hosts)
	}
	panic("unknown library " + library)
}

func run(clients []acquireFunc, key string, callers, keys int, duration, hold time.Duration) {
	var grants, handoffs, lastHolder atomic.Int64
	var group sync.WaitGroup
	maxWait := make([]time.Duration, callers)
	end := time.Now().Add(duration)
	for id := range callers {
		group.Add(1)
		go func() {
			defer group.Done()
			ctx, cancel := context.WithDeadline(background, end)
			defer cancel()
			name := fmt.Sprint(key, "-", id%keys)
			for start := time.Now(); start.Before(end); start = time.Now() {
				held, err := clients[id%len(clients)](ctx, name, id)
				now := time.Now()
				maxWait[id] = max(maxWait[id], now.Sub(start))
				if now.Before(end) {
					grants.Add(must(int64(1), err))
					if lastHolder.Swap(int64(id)) != int64(id) {
						handoffs.Add(1)
					}
				}
				if err == nil {
					time.Sleep(hold)
					must(0, held.release())
				}
			}
		}()
	}
	group.Wait()
	fmt.Println(grants.Load(), handoffs.Load(), slices.Max(maxWait).Microseconds())
}

func main() {
	var clients []acquireFunc
	var held []lock
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var command, library, url, key string
		var count, keys, nClients int
		var durationMs, holdMs time.Duration
		line := strings.NewReader(input.Text())
		must(fmt.Fscan(line, &command, &library, &url, &key))
		switch command {
		case "run":
			must(fmt.Fscan(line, &count, &keys, &nClients, &durationMs, &holdMs))
			for len(clients) < nClients {
				clients = append(clients, open(library, url))
			}
			run(clients[:nClients], key, count, keys, durationMs*time.Millisecond, holdMs*time.Millisecond)
		case "hold":
			must(fmt.Fscan(line, &count))
			acquire := open(library, url)
			for i := range count {
				held = append(held, must(acquire(background, fmt.Sprint(key, "-", i), 0)))
			}
			fmt.Println(count)
		case "check":
			for _, lock := range held {
				select {
				case <-lock.lost:
				default:
					count++
				}
			}
			fmt.Println(count)
		default:
			log.Fatal("unknown command ", command)
		}
	}
}
