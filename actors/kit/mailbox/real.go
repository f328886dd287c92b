package mailbox

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
)

// Real returns the Kernel of production: the time package and goroutines.
func Real() Kernel { return On(real{func(job func()) { go job() }}) }

type real struct{ start func(job func()) }

func (real) Now() time.Time { return time.Now() }

func (real) AfterFunc(d time.Duration, f func()) func() {
	t := time.AfterFunc(d, f)
	return func() { t.Stop() }
}

func (r real) Go(f, then func()) {
	r.start(func() {
		f()
		then()
	})
}

func (real) NewUID() types.UID { return uuid.NewUUID() }
