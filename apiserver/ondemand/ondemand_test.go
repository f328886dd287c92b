package ondemand

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
)

// A part of the API server that starts on demand fails four times, and starts after 15 seconds. The first Wait gives up
// before that. Its limit is 10 seconds (startWait), so 6 more are enough. The Hub, the cluster state, is empty.
func TestAFailedStartIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		var failedCtx context.Context // of a failed start
		p := New(Config{
			What: "the part", Hub: model.New(model.Options{Decode: api.Decode}).Hub(), Resource: "pods",
			Needed: func(*journal.State) bool { return true },
			Begin: func(ctx context.Context) (http.Handler, error) {
				if tries++; tries < 5 { // backoffs of 1, 2, 4 and 8 seconds
					failedCtx = ctx
					return nil, errors.New("the port is taken")
				}
				return http.NotFoundHandler(), nil
			},
			Log: slog.New(slog.DiscardHandler),
		})
		p.Start()
		if err := p.Wait(t.Context()); err == nil || !strings.Contains(err.Error(), "the part has not started yet: the port is taken") {
			t.Errorf("Wait returned %v, want the error of the last start", err)
		}
		if failedCtx.Err() == nil {
			t.Error("the context of a failed start was not cancelled")
		}
		time.Sleep(6 * time.Second)
		if err := p.Wait(t.Context()); err != nil || p.Handler() == nil {
			t.Errorf("after %d tries: %v", tries, err)
		}
		p.Close()
	})
}
