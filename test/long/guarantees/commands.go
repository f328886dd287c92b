package guarantees

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const commandTimeout = 6 * time.Minute

// command is a troupe command that runs in the background.
type command struct {
	cancel context.CancelFunc
	done   chan struct{}
	output []byte // valid once done is closed, like err
	err    error
}

func (c *cluster) start(n *node, args ...string) *command {
	ctx, cancel := context.WithTimeout(c.t.Context(), commandTimeout)
	cmd, process := &command{cancel: cancel, done: make(chan struct{})}, n.TroupeCommand(ctx, args...)
	process.WaitDelay = time.Second
	name := fmt.Sprintf("troupe %s on %s", strings.Join(args[:min(2, len(args))], " "), n)
	c.logf("%s", name)
	go func() {
		defer close(cmd.done)
		defer cancel()
		if cmd.output, cmd.err = process.CombinedOutput(); cmd.err != nil {
			cmd.err = fmt.Errorf("%s: %w: %s", name, cmd.err, cmd.output)
		}
	}()
	return cmd
}

func (c *cluster) up(n *node, flags ...string) *command {
	return c.start(n, slices.Concat([]string{"up", "--detach", "--advertise", n.Addr.String()}, n.UpFlags(), flags)...)
}

// upAll starts agents concurrently, because each server waits for a quorum.
func (c *cluster) upAll(nodes []*node) (commands []*command) {
	c.connect()
	for _, n := range nodes {
		commands = append(commands, c.up(n))
	}
	return commands
}

func (c *command) wait() error {
	<-c.done
	return c.err
}

func (c *command) exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *command) kill() {
	c.cancel()
	<-c.done
}
