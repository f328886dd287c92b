//go:build integration

package storage_test

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// database is a connection to a database that stores a set of numbers.
type database interface {
	add(ctx context.Context, n int) error
	all(ctx context.Context) ([]string, error)
	close()
}

type postgresConn struct{ *pgconn.PgConn }

func dialPostgres(ctx context.Context, h *lab.Host, address string) (database, error) {
	config, err := pgconn.ParseConfig("postgres://postgres:example@" + address + "/postgres?sslmode=disable")
	if err != nil {
		return nil, err
	}
	config.DialFunc = h.Dial
	c, err := pgconn.ConnectConfig(ctx, config)
	return postgresConn{c}, err
}

// Each transaction writes to two tables, and a number counts if both have it.
func (c postgresConn) add(ctx context.Context, n int) error {
	return c.Exec(ctx, fmt.Sprintf(`create table if not exists debit (n int primary key, note text); create table if not exists credit (n int primary key);
		insert into debit values (%d, repeat('x', 500)); insert into credit values (%[1]d)`, n)).Close()
}

func (c postgresConn) all(ctx context.Context) (all []string, err error) {
	result := c.ExecParams(ctx, "select debit.n, credit.n from debit full join credit using (n)", nil, nil, nil, nil).Read()
	for _, row := range result.Rows {
		if row[0] == nil || row[1] == nil {
			return nil, fmt.Errorf("half a transaction is there: %q", row)
		}
		all = append(all, string(row[0]))
	}
	return all, result.Err
}

func (c postgresConn) close() { _ = c.Conn().Close() }

type redisConn struct {
	net.Conn
	lines *bufio.Scanner
}

func dialRedis(ctx context.Context, h *lab.Host, address string) (database, error) {
	c, err := h.Dial(ctx, "tcp", address+":6379")
	return redisConn{c, bufio.NewScanner(c)}, err
}

// ask sends a command, and returns the number that follows the reply's type prefix, kind.
func (c redisConn) ask(ctx context.Context, command, kind string) (int, error) {
	deadline, _ := ctx.Deadline()
	_ = c.SetDeadline(deadline)
	fmt.Fprintf(c, "%s\r\n", command)
	if !c.lines.Scan() || !strings.HasPrefix(c.lines.Text(), kind) {
		return 0, fmt.Errorf("%s: %q, %v", command, c.lines.Text(), c.lines.Err())
	}
	return strconv.Atoi(c.lines.Text()[1:])
}

func (c redisConn) add(ctx context.Context, n int) error {
	_, err := c.ask(ctx, fmt.Sprint("SADD numbers ", n), ":")
	return err
}

func (c redisConn) all(ctx context.Context) (all []string, err error) {
	n, err := c.ask(ctx, "SMEMBERS numbers", "*")
	for len(all) < n {
		if !c.lines.Scan() {
			return nil, fmt.Errorf("%d of %d numbers came: %v", len(all), n, c.lines.Err())
		}
		if !strings.HasPrefix(c.lines.Text(), "$") {
			all = append(all, c.lines.Text())
		}
	}
	return all, err
}

func (c redisConn) close() { _ = c.Close() }

// dbWriter writes numbers to a database's service, one after another, and remembers
// when each was acknowledged.
type dbWriter struct {
	name string
	dial func(context.Context) (database, error)

	writing sync.Mutex // hold it to pause the writes
	mu      sync.Mutex
	acked   map[int]time.Time
}

func startWriter(t *testing.T, h *lab.Host, name string, dial func(context.Context, *lab.Host, string) (database, error)) *dbWriter {
	t.Helper()
	address := h.Troupe("get", "service", name, "-o", "jsonpath={.spec.clusterIP}")
	w := &dbWriter{name: name, acked: map[int]time.Time{}, dial: func(ctx context.Context) (database, error) { return dial(ctx, h, address) }}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		const most = 200_000
		var db database
		for n := 0; n < most && t.Context().Err() == nil; n++ {
			if db = w.write(t.Context(), db, n); db == nil {
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
	return w
}

// write writes n, and returns the connection to reuse, or nil if a new one is needed.
func (w *dbWriter) write(ctx context.Context, db database, n int) database {
	w.writing.Lock()
	defer w.writing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if db == nil {
		var err error
		if db, err = w.dial(ctx); err != nil {
			return nil
		}
	}
	if db.add(ctx, n) != nil {
		db.close()
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked[n] = time.Now()
	return db
}

func (w *dbWriter) acknowledged() map[int]time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.acked)
}

// awaitProgress waits until further writes are acknowledged.
func (w *dbWriter) awaitProgress(t *testing.T) {
	t.Helper()
	before := len(w.acknowledged())
	lab.Eventually(t, e2e.Timeout, w.name+" takes writes", func() error {
		if n := len(w.acknowledged()) - before; n < 50 {
			return fmt.Errorf("it took %d", n)
		}
		return nil
	})
}

// has fails unless a database has all that was acknowledged until then.
func (w *dbWriter) has(t *testing.T, until time.Time, dial func(context.Context) (database, error)) {
	t.Helper()
	missing := w.acknowledged()
	maps.DeleteFunc(missing, func(_ int, at time.Time) bool { return at.After(until) })
	wanted := len(missing)
	lab.Eventually(t, e2e.Timeout, w.name+" is read", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		db, err := dial(ctx)
		if err != nil {
			return err
		}
		defer db.close()
		all, err := db.all(ctx)
		for _, text := range all {
			n, _ := strconv.Atoi(text)
			delete(missing, n)
		}
		return err
	})
	if t.Logf("%s: %d transactions", w.name, wanted); len(missing) > 0 || wanted == 0 {
		t.Fatalf("%s has lost %d of %d transactions that it had acknowledged", w.name, len(missing), wanted)
	}
}
