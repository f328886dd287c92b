package mailbox

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
)

// Real returns the production Kernel, which uses package time and goroutines.
func Real() Kernel { return On(realDriver{func(job func()) { go job() }}) }

type realDriver struct{ start func(job func()) }

func (realDriver) Now() time.Time { return time.Now() }

func (realDriver) AfterFunc(d time.Duration, f func()) func() {
	t := time.AfterFunc(d, f)
	return func() { t.Stop() }
}

func (r realDriver) Go(f, then func()) {
	r.start(func() {
		f()
		then()
	})
}

func (realDriver) NewUID() types.UID { return uuid.NewUUID() }
