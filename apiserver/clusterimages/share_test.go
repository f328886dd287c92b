package clusterimages

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/troupe-sh/troupe/messages"
)

// pusher is a tenant's user, or an administrator if tenant is empty.
type pusher struct {
	Permissions
	tenant string
}

func (p pusher) Unrestricted() bool                  { return p.tenant == "" }
func (p pusher) Tenant() string                      { return p.tenant }
func (pusher) RequireSomePush(context.Context) error { return nil }

// stalledPush sends nothing until ctx ends.
type stalledPush struct {
	pushStream
	ctx      context.Context
	cancel   func()
	admitted bool
}

func (s *stalledPush) Context() context.Context { return s.ctx }

func (s *stalledPush) Recv() (*messages.PushPart, error) {
	s.admitted = true
	<-s.ctx.Done()
	return nil, io.EOF
}

// A tenant can run maxPushes (4) image pushes concurrently, and administrators have no limit. A push counts as admitted
// once the server reads from its stream.
func TestATenantsExcessPushWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{config: Config{Server: true}}
		push := func(tenant string) *stalledPush {
			s.config.Permissions = func(context.Context) Permissions { return pusher{tenant: tenant} }
			stream := &stalledPush{}
			stream.ctx, stream.cancel = context.WithCancel(t.Context())
			go func() { _ = s.PushImage(stream) }()
			synctest.Wait()
			return stream
		}
		var last *stalledPush
		for range maxPushes {
			last = push("shop")
			push("")
		}
		excess := push("shop")
		if !last.admitted || excess.admitted {
			t.Fatalf("admitted at the limit: %t, above it: %t", last.admitted, excess.admitted)
		}
		if !push("blog").admitted || !push("").admitted {
			t.Error("another tenant or an administrator waits")
		}
		last.cancel()
		synctest.Wait()
		if !excess.admitted {
			t.Error("a failed push kept its slot")
		}
	})
}
