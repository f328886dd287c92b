// Package pooled is a PostgreSQL client that behaves like an ordinary app: its connections stay open in a pool, and
// its queries have no timeout.
package pooled

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	poolSize      = 2
	writeInterval = 200 * time.Millisecond
	maxWrites     = 10_000
)

// Container is the YAML of the server's container, which needs the test image postgres and a volume named data.
const Container = `{name: postgres, image: "postgres:15", env: [{name: POSTGRES_PASSWORD, value: example}],
  volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}],
  readinessProbe: {exec: {command: [pg_isready, -h, localhost]}, periodSeconds: 1, timeoutSeconds: 10}}`

// Client keeps writing rows.
type Client struct {
	mu       sync.Mutex
	attempts []attempt
	reset    atomic.Bool
}

// watchedConn records resets, which pgx reports only as "conn closed".
type watchedConn struct {
	net.Conn
	client *Client
}

// Read implements [net.Conn].
func (c watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.ECONNABORTED) {
		c.client.reset.Store(true)
	}
	return n, err
}

type attempt struct {
	began, ended time.Time
	err          error
}

// Start writes to HOST:PORT until the test ends. in enters the client's network namespace, such as [lab.Host.In].
func Start(t lab.TB, in func(func() error) error, address string) *Client {
	t.Helper()
	config, err := pgxpool.ParseConfig("postgres://postgres:example@" + address + "/postgres?sslmode=disable")
	must.Succeed(t, err)
	config.MinConns = poolSize
	config.MaxConns = poolSize
	c := &Client{}
	ctx, cancel := context.WithCancel(context.Background())
	config.ConnConfig.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
		var conn net.Conn
		err := in(func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() }) // a graceful close would wait for a dead server
		return watchedConn{conn, c}, nil
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	must.Succeed(t, err)
	var writing sync.WaitGroup
	writing.Go(func() { c.write(ctx, pool) })
	t.Cleanup(func() {
		cancel()
		writing.Wait()
		pool.Close()
	})
	return c
}

func (c *Client) write(ctx context.Context, pool *pgxpool.Pool) {
	for n := 0; n < maxWrites && ctx.Err() == nil; n++ {
		began := time.Now()
		_, err := pool.Exec(ctx, "create table if not exists visits (at timestamptz); insert into visits values (now())")
		c.mu.Lock()
		c.attempts = append(c.attempts, attempt{began, time.Now(), err})
		c.mu.Unlock()
		time.Sleep(writeInterval)
	}
}

// FirstWrite returns when the first write that began after since was committed, or an error if there is none.
func (c *Client) FirstWrite(since time.Time) (time.Time, error) {
	if a, found := c.first(func(a attempt) bool { return a.err == nil && a.began.After(since) }); found {
		return a.ended, nil
	}
	return time.Time{}, fmt.Errorf("no write since %s; first error: %v", since.Format(time.StampMilli), c.FirstError(since))
}

// FirstError returns the error of the first write that failed after since, or nil.
func (c *Client) FirstError(since time.Time) error {
	a, _ := c.first(func(a attempt) bool { return a.err != nil && a.ended.After(since) })
	return a.err
}

// WasReset reports whether a connection was reset or aborted while the client waited for a response.
func (c *Client) WasReset() bool { return c.reset.Load() }

func (c *Client) first(matches func(attempt) bool) (attempt, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.attempts, matches); i >= 0 {
		return c.attempts[i], true
	}
	return attempt{}, false
}
