package view

import (
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// maxLogBytes is how much one request reads in each namespace, so that no tenant's logs displace another's.
const maxLogBytes = 16 << 20

// LogQuery selects lines of a container's log. Each starts with its timestamp.
type LogQuery struct {
	Pod       api.Key
	Node      string
	Container string
	Previous  bool
	Deleted   bool      // selects the last deleted pod of that name
	Since     time.Time // can be zero
	Lines     int       // the last ones; 0: all
	Bytes     int       // the first ones of the selected lines
}

// Unquoted returns a view that reads logs even with the purpose [Background]. It is for choosing between causes,
// which must be the same for every purpose.
func (v View) Unquoted() View {
	v.unquoted = true
	return v
}

// Log returns a part of a container's log, or "" if it is unavailable to the user.
func (v View) Log(q LogQuery) string {
	type bytesReadIn string
	read := Once(v, bytesReadIn(q.Pod.Namespace), func() *atomic.Int64 { return new(atomic.Int64) })
	allowed := v.Optional().NeedLogs(q.Pod) || v.unquoted && v.viewer.CanReadLogs(q.Pod)
	if !allowed {
		return ""
	}
	if read.Load() >= maxLogBytes {
		v.RecordGap(GapLogs)
		return ""
	}
	log := v.sources.Log(q)
	read.Add(int64(len(log)))
	return log
}
