// Command frontend is the guestbook's web server.
//
//	GET /          the page
//	GET /entries   the newest entries, the last one first: ["…", "…"]
//	POST /entries  takes the body as a new entry
//
// Entries are read from any follower and written to the leader. If Redis is
// unreachable, the response is 502 with the cause.
package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"flag"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	list          = "entries"        // key of the Redis list
	maxShown      = 100              // entries on the page
	maxEntryBytes = 2000             // bytes of an entry
	redisWait     = 5 * time.Second  // for a connection, a write and a read, each
	drainWait     = 10 * time.Second // for requests in flight at shutdown
)

//go:embed index.html
var page []byte

func main() {
	leader := flag.String("leader", "book-leader:6379", "`address` of the Redis server for writes")
	followers := flag.String("followers", "book-followers:6379", "`address` of the Redis servers for reads")
	listen := flag.String("listen", ":80", "`address` to listen on")
	flag.Parse()
	if err := run(*listen, handler(*leader, *followers)); err != nil {
		slog.Error("guestbook failed", "error", err)
		os.Exit(1)
	}
}

// run serves until SIGTERM or SIGINT, and then completes the requests in flight.
func run(listen string, h http.Handler) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	s := &http.Server{Addr: listen, Handler: h, ReadHeaderTimeout: redisWait}
	failed := make(chan error, 1)
	go func() { failed <- s.ListenAndServe() }()
	slog.Info("guestbook is listening", "address", listen)
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainWait)
	defer cancel()
	return s.Shutdown(ctx)
}

func handler(leader, followers string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Write(page)
	})
	mux.HandleFunc("GET /entries", func(w http.ResponseWriter, r *http.Request) {
		entries, err := redis.Strings(do(r.Context(), followers, "LRANGE", list, 0, maxShown-1))
		if err != nil {
			reportRedisError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(entries)
	})
	mux.HandleFunc("POST /entries", func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxEntryBytes))
		if err != nil {
			http.Error(w, "an entry has at most 2000 bytes", http.StatusRequestEntityTooLarge)
			return
		}
		entry := strings.TrimSpace(string(body))
		if entry == "" {
			http.Error(w, "an entry needs some text", http.StatusBadRequest)
			return
		}
		if _, err := do(r.Context(), leader, "LPUSH", list, entry); err != nil {
			reportRedisError(w, err)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	})
	return mux
}

// do sends one command over a connection of its own, so that each request goes
// to the next of the service's pods.
func do(ctx context.Context, address, command string, args ...any) (any, error) {
	c, err := redis.DialContext(ctx, "tcp", address,
		redis.DialConnectTimeout(redisWait), redis.DialReadTimeout(redisWait), redis.DialWriteTimeout(redisWait))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return redis.DoContext(c, ctx, command, args...)
}

func reportRedisError(w http.ResponseWriter, err error) {
	slog.Warn("Redis request failed", "error", err)
	http.Error(w, "the book cannot be reached: "+err.Error(), http.StatusBadGateway)
}
