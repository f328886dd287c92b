package lab

import (
	"bytes"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Link describes the line between a host and its switch. The delays of two hosts' links add up.
type Link struct {
	Delay    time.Duration // in each direction
	Loss     float64       // the fraction of packets that are lost in each direction
	Down, Up int           // kilobits per second to and from the host; 0: unlimited
}

const (
	linkQueue      = 100 * time.Millisecond // a busy link drops the packets that would wait longer
	framesInFlight = 16 << 10
)

// SetLink puts h behind a link, and returns a function that changes the link. Call it once for a host, and do not
// reboot that host. Not every kernel has netem, so the frames pass through this process:
//
//	host's port, bridge, tap device <-> tap device, switch
func (s *Switch) SetLink(h *Host, link Link) (change func(Link)) {
	s.t.Helper()
	port := s.ports[h.ID]
	hostBridge := port + "-bridge"
	s.ip("link", "add", hostBridge, "up", "type", "bridge")
	hostSide := s.openTap(port+"-host", hostBridge)
	switchSide := s.openTap(port+"-switch", bridge)
	s.ip("link", "set", port, "master", hostBridge)

	var current atomic.Pointer[Link]
	current.Store(&link)
	go carryFrames(hostSide, switchSide, &current, func(l *Link) int { return l.Up })
	go carryFrames(switchSide, hostSide, &current, func(l *Link) int { return l.Down })
	return func(l Link) { current.Store(&l) }
}

// openTap adds a tap device to a bridge, until the test ends.
func (s *Switch) openTap(name, master string) (tap *os.File) {
	s.t.Helper()
	err := inNetwork(s.ns, func() error {
		request, err := unix.NewIfreq(name)
		if err != nil {
			return err
		}
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			unix.Close(fd)
			return err
		}
		tap = os.NewFile(uintptr(fd), name)
		return nil
	})
	if err != nil {
		s.t.Fatalf("create the tap device %s: %v", name, err)
	}
	s.taps = append(s.taps, tap)
	s.ip("link", "set", name, "master", master, "up")
	return tap
}

func (s *Switch) closeTaps() {
	for _, tap := range s.taps {
		tap.Close()
	}
}

// carryFrames is one direction of a link. It returns when from is closed.
func carryFrames(from, to *os.File, current *atomic.Pointer[Link], kilobits func(*Link) int) {
	type frame struct {
		data    []byte
		arrival time.Time
	}
	inFlight := make(chan frame, framesInFlight)
	go func() {
		defer close(inFlight)
		var busyUntil time.Time
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			link := current.Load()
			now := time.Now()
			wait := max(0, busyUntil.Sub(now))
			if wait > linkQueue || rand.Float64() < link.Loss {
				continue
			}
			if rate := kilobits(link); rate > 0 {
				wait += time.Duration(n*8) * time.Millisecond / time.Duration(rate)
			}
			busyUntil = now.Add(wait)
			inFlight <- frame{bytes.Clone(buffer[:n]), busyUntil.Add(link.Delay)}
		}
	}()
	for f := range inFlight {
		time.Sleep(time.Until(f.arrival))
		_, _ = to.Write(f.data) // a failure is one more lost frame
	}
}
