package usage

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The limits of the usage history.
const (
	nodePoints   = 480 // eight hours at one per minute, or longer when downsampled
	podPoints    = 60  // of each pod
	maxAge       = 24 * time.Hour
	podRetention = 10 * time.Minute // after a pod was seen last
	maxGrowing   = 3                // how many growing pods are reported
	growthWindow = 15 * time.Minute // over which growth is measured
)

// history is the past usage of the node and its pods.
type history struct {
	node series
	pods map[types.UID]series
}

// series is a bounded list of samples in time order. Older samples are downsampled.
type series []moment

// moment is a compact sample.
type moment struct {
	at          int64 // seconds
	cpu, memory int64
}

// add records a measurement.
func (p *history) add(u *pod.Usage) {
	if u.Node.Window == 0 { // no rates yet, because they take two samples
		return
	}
	p.node = p.node.add(moment{u.Node.At.Unix(), u.Node.CPU, u.Node.Memory}, nodePoints)
	now := u.Node.At.Unix()
	for uid, podUsage := range u.Pods {
		m := moment{at: podUsage.At.Unix()}
		for _, c := range podUsage.Containers {
			m.cpu += c.CPU
			m.memory += c.Memory
		}
		p.pods[uid] = p.pods[uid].add(m, podPoints)
	}
	for uid, s := range p.pods {
		if now-s[len(s)-1].at > int64(podRetention.Seconds()) {
			delete(p.pods, uid)
		}
	}
}

func (s series) add(m moment, maxPoints int) series {
	if len(s) > 0 && m.at <= s[len(s)-1].at {
		return s
	}
	if len(s) > 0 && m.at-s[0].at > int64(maxAge.Seconds()) {
		s = slices.Delete(s, 0, 1)
	}
	if len(s) == maxPoints {
		s = s.downsample()
	}
	if s == nil {
		s = make(series, 0, maxPoints)
	}
	return append(s, m)
}

// downsample merges each pair of samples in the older half, keeping the mean CPU and the peak memory.
func (s series) downsample() series {
	half := len(s) / 4 * 2 // rounded down to an even number
	for i := 0; i < half; i += 2 {
		a, b := s[i], s[i+1]
		s[i/2] = moment{b.at, (a.cpu + b.cpu) / 2, max(a.memory, b.memory)}
	}
	return slices.Delete(s, half/2, half)
}

// snapshot returns a copy of a pod's history, or of the node's if uid is empty.
func (p *history) snapshot(uid types.UID) *pod.UsagePast {
	s := p.node
	if uid != "" {
		s = p.pods[uid]
	}
	out := &pod.UsagePast{Points: make([]pod.UsagePoint, len(s))}
	for i, m := range s {
		out.Points[i] = pod.UsagePoint{At: time.Unix(m.at, 0), CPU: m.cpu, Memory: m.memory}
	}
	if uid == "" {
		out.Growing = p.growing()
	}
	return out
}

// growing returns the pods whose memory has grown most within growthWindow.
func (p *history) growing() (all []pod.Growth) {
	if len(p.node) == 0 {
		return nil
	}
	now := p.node[len(p.node)-1].at
	since := now - int64(growthWindow.Seconds())
	for uid, s := range p.pods {
		last := s[len(s)-1]
		first := last // if no sample is within the window
		if i := slices.IndexFunc(s, func(m moment) bool { return m.at >= since }); i >= 0 {
			first = s[i]
		}
		if growth := last.memory - first.memory; growth > 0 {
			all = append(all, pod.Growth{Pod: uid, By: growth, Over: time.Duration(last.at-first.at) * time.Second})
		}
	}
	slices.SortFunc(all, func(a, b pod.Growth) int { return cmp.Or(cmp.Compare(b.By, a.By), cmp.Compare(a.Pod, b.Pod)) })
	all = all[:min(len(all), maxGrowing)]
	for i, g := range all {
		trend, steady := p.pods[g.Pod].steady(now)
		// If the trend explains at most a quarter of the growth, the growth was mostly a jump.
		if steady && trend.Grew > g.By/4 {
			all[i] = pod.Growth{Pod: g.Pod, By: trend.Grew, Over: trend.Over, Steady: true}
		}
	}
	return all
}

// steady reports whether a pod's memory grows steadily. It is false for a pod without recent samples.
func (s series) steady(now int64) (forecast.Filling, bool) {
	points := make([]forecast.Point, len(s))
	for i, m := range s {
		points[i] = forecast.Point{At: time.Unix(m.at, 0), Used: m.memory}
	}
	f, grows := forecast.Steady(points)
	return f, grows && now-s[len(s)-1].at < int64(time.Minute.Seconds())
}
