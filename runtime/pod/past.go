package pod

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// UsagePast is the recorded usage history of a node or pod, oldest first.
type UsagePast struct {
	Points []UsagePoint
	// Growing lists the few pods of a node whose memory usage has recently grown the most.
	Growing []Growth
}

// UsagePoint is one sample of usage.
type UsagePoint struct {
	At     time.Time
	CPU    int64 // nanocores
	Memory int64 // bytes
}

// Growth is the increase in a pod's memory usage over a period.
type Growth struct {
	Pod    types.UID
	By     int64 // bytes
	Over   time.Duration
	Steady bool // the growth was continuous, and is ongoing
}

// Messages to the usage actor.
type (
	// AskUsagePast requests the usage history of a pod, or of the node if Pod is empty. The reply is a *UsagePast,
	// which has no points if nothing is known.
	AskUsagePast struct{ Pod types.UID }
)
