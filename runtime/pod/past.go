package pod

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// UsagePast is what a machine or a pod has used since somebody looks, oldest first.
type UsagePast struct {
	Points []UsagePoint
	// Growing are a machine's pods whose memory has grown most lately; a few.
	Growing []Growth
}

// UsagePoint is what was used at a moment.
type UsagePoint struct {
	At     time.Time
	CPU    int64 // billionths of a core
	Memory int64 // bytes
}

// Growth is by how much a pod's memory has grown, and in which time.
type Growth struct {
	Pod    types.UID
	By     int64
	Over   time.Duration
	Steady bool // all the while, and it still does
}

// Between who shows usage and the actor that measures it.
type (
	// AskUsagePast asks for the past of a pod, or without one of the machine. The
	// reply is a *UsagePast; without points if nothing is known.
	AskUsagePast struct{ Pod types.UID }
)
