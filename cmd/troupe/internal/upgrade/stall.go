package upgrade

import (
	"context"
	"fmt"
	"io"
	"time"
)

// watchedBody cancels a transfer that has stalled.
type watchedBody struct {
	body    io.ReadCloser // the caller sets it
	limit   time.Duration
	cancel  context.CancelCauseFunc
	stalled *time.Timer
}

// watchReads returns a context that ends when the body has not been read for the limit.
func watchReads(ctx context.Context, limit time.Duration) (context.Context, *watchedBody) {
	ctx, cancel := context.WithCancelCause(ctx)
	stalled := time.AfterFunc(limit, func() { cancel(fmt.Errorf("the transfer has stalled for %s", limit)) })
	return ctx, &watchedBody{limit: limit, cancel: cancel, stalled: stalled}
}

func (w *watchedBody) Read(p []byte) (int, error) {
	w.stalled.Reset(w.limit)
	return w.body.Read(p)
}

func (w *watchedBody) Close() (err error) {
	w.stalled.Stop()
	if w.body != nil {
		err = w.body.Close()
	}
	w.cancel(nil)
	return err
}
