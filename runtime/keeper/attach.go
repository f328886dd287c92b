package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"
)

const (
	attachRetryDelay = 50 * time.Millisecond // while the keeper restarts
	detachTimeout    = 10 * time.Second
)

// ErrOutputDamaged means that the log may differ from what a container wrote during [Client.Attach].
var ErrOutputDamaged = errors.New("the output may be incomplete")

// Attach turns off line buffering for a container's log until ctx ends. Partial lines are then
// written immediately, and a carriage return before a newline is kept. The keeper also pauses the
// container's output rather than delete a log file that a reader has locked.
//
// Attach reconnects when the keeper restarts, and calls attached each time that a keeper has confirmed the request.
// In the end it returns [ErrOutputDamaged] if the keeper dropped output, as on a full disk, or was ever unreachable:
// a new keeper drops carriage returns until it gets the request.
func (c *Client) Attach(ctx context.Context, id string, attached func()) error {
	err := c.attachOnce(ctx, id, attached)
	if !errors.Is(err, errUnreachable) {
		return err
	}
	for errors.Is(err, errUnreachable) && ctx.Err() == nil {
		time.Sleep(attachRetryDelay)
		err = c.attachOnce(ctx, id, attached)
	}
	return fmt.Errorf("%w: the node's keeper, which collects it, was interrupted; run the command again", ErrOutputDamaged)
}

// attachOnce is Attach for one connection to the keeper.
func (c *Client) attachOnce(ctx context.Context, id string, attached func()) error {
	conn, err := dial(ctx, c.cfg.RunDir)
	if err == nil {
		defer conn.Close()
		_, err = exchange(ctx, conn, Request{Op: OpAttach, ContainerID: id})
	}
	if ctx.Err() != nil { // exchange may have closed conn, even if it succeeded
		return nil
	}
	if err != nil {
		return fmt.Errorf("attach to output of container %s: %w", id, err)
	}
	attached()
	return stayAttached(ctx, conn)
}

// stayAttached waits until the keeper closes conn, or detaches when ctx ends.
func stayAttached(ctx context.Context, conn net.Conn) error {
	stop := context.AfterFunc(ctx, func() {
		// If either call fails, so does the read.
		_ = conn.SetDeadline(time.Now().Add(detachTimeout))
		_ = json.NewEncoder(conn).Encode(Request{Op: OpDetach})
	})
	defer stop()
	response, err := readResponse(conn)
	switch {
	case errors.Is(err, errUnreachable):
		return err
	case response.Loss != "":
		return fmt.Errorf("%w: %s", ErrOutputDamaged, response.Loss)
	}
	return nil // also if an older keeper has rejected OpDetach
}
