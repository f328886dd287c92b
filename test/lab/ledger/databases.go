package ledger

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/troupe-sh/troupe/test/lab"
)

type postgresConn struct{ *pgconn.PgConn }

// DialPostgres connects from h to the PostgreSQL of examples/databases at HOST:PORT.
func DialPostgres(ctx context.Context, h *lab.Host, address string) (Store, error) {
	config, err := pgconn.ParseConfig("postgres://postgres:example@" + address + "/postgres?sslmode=disable")
	if err != nil {
		return nil, err
	}
	config.DialFunc = h.Dial
	c, err := pgconn.ConnectConfig(ctx, config)
	return postgresConn{c}, err
}

// Each transaction writes to two tables, and a number counts if both have it.
func (c postgresConn) Add(ctx context.Context, n int) error {
	return c.Exec(ctx, fmt.Sprintf(`create table if not exists debit (n int primary key, note text); create table if not exists credit (n int primary key);
		insert into debit values (%d, repeat('x', 500)); insert into credit values (%[1]d)`, n)).Close()
}

func (c postgresConn) All(ctx context.Context) (all []string, err error) {
	result := c.ExecParams(ctx, "select debit.n, credit.n from debit full join credit using (n)", nil, nil, nil, nil).Read()
	for _, row := range result.Rows {
		if row[0] == nil || row[1] == nil {
			return nil, fmt.Errorf("half a transaction is there: %q", row)
		}
		all = append(all, string(row[0]))
	}
	return all, result.Err
}

func (c postgresConn) Close() { _ = c.Conn().Close() }

type redisConn struct {
	net.Conn
	lines *bufio.Scanner
}

// DialRedis connects from h to Redis at HOST:PORT.
func DialRedis(ctx context.Context, h *lab.Host, address string) (Store, error) {
	c, err := h.Dial(ctx, "tcp", address)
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

func (c redisConn) Add(ctx context.Context, n int) error {
	_, err := c.ask(ctx, fmt.Sprint("SADD numbers ", n), ":")
	return err
}

func (c redisConn) All(ctx context.Context) (all []string, err error) {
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

func (c redisConn) Close() { _ = c.Conn.Close() }
