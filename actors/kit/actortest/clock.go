package actortest

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// Kernel is [mailbox.Real] with a clock that the test can step.
func Kernel(c *clocktest.Clock) mailbox.Kernel { return mailbox.On(driver{c}) }

// driver implements [mailbox.Driver] like the production driver, but takes Now from the test's clock.
type driver struct{ *clocktest.Clock }

func (driver) AfterFunc(d time.Duration, f func()) func() {
	t := time.AfterFunc(d, f)
	return func() { t.Stop() }
}

func (driver) Go(f, then func()) {
	go func() {
		f()
		then()
	}()
}

func (driver) NewUID() types.UID { return uuid.NewUUID() }
