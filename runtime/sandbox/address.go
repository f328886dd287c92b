package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// rest is how long an address that was given back is not given out again while
// there are others: connections and caches may still know its last owner.
const rest = time.Minute

// released is what the link of a resting address points to. No ID looks so.
const released = "-"

// addresses is the node's pod IP allocator. Each allocation is a symbolic link in dir,
// named after the address and pointing to the sandbox ID, so it is written atomically
// and survives a restart of the agent.
type addresses struct {
	dir string
	now func() time.Time

	mu    sync.Mutex
	owner map[netip.Addr]string
	byID  map[string]netip.Addr
	freed map[netip.Addr]time.Time
	last  netip.Addr
}

func openAddresses(dir string) (*addresses, error) {
	a := &addresses{
		dir: dir, now: time.Now,
		owner: map[netip.Addr]string{}, byID: map[string]netip.Addr{}, freed: map[netip.Addr]time.Time{},
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		addr, err := netip.ParseAddr(e.Name())
		if err != nil {
			// A link that was about to replace another.
			if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
				return nil, err
			}
			continue
		}
		id, err := os.Readlink(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		if id == released {
			info, err := e.Info() // the link was made when the address was given back
			if err != nil {
				return nil, err
			}
			a.freed[addr] = info.ModTime()
			continue
		}
		a.owner[addr], a.byID[id] = id, addr
	}
	return a, nil
}

// allocatePodIP returns the IP of sandbox id. If the sandbox has none, it allocates the
// next free address in cidr. A recently released address is reused only when no other
// is free.
func (a *addresses) allocatePodIP(id string, cidr netip.Prefix) (netip.Addr, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if addr, ok := a.byID[id]; ok {
		return addr, nil
	}
	if !cidr.IsValid() {
		return netip.Addr{}, errNotConfigured
	}
	first := gateway(cidr).Next()
	addr := a.last.Next()
	if !usable(cidr, addr) || addr.Less(first) {
		addr = first
	}
	var rested netip.Addr // for longest, of those that still rest
	for start := addr; ; {
		if !usable(cidr, addr) {
			addr = first
		} else {
			if _, owned := a.owner[addr]; !owned {
				at, rests := a.freed[addr]
				if !rests || a.now().Sub(at) >= rest {
					return addr, a.take(addr, id)
				}
				if !rested.IsValid() || at.Before(a.freed[rested]) {
					rested = addr
				}
			}
			addr = addr.Next()
		}
		if addr == start {
			break
		}
	}
	if !rested.IsValid() {
		return netip.Addr{}, fmt.Errorf("no free pod IP in %v: delete pods, or give the node a larger pod CIDR: %w", cidr, container.ErrBusy)
	}
	return rested, a.take(rested, id)
}

// usable: the last address stays unused, as the broadcast address of networks that have one.
func usable(cidr netip.Prefix, addr netip.Addr) bool {
	return addr.IsValid() && cidr.Contains(addr) && cidr.Contains(addr.Next())
}

// gateway is the machine's own address in its pod network, the first.
func gateway(cidr netip.Prefix) netip.Addr { return cidr.Masked().Addr().Next() }

// take gives an address that nobody has to id.
func (a *addresses) take(addr netip.Addr, id string) error {
	if err := a.link(addr, id); err != nil {
		return err
	}
	delete(a.freed, addr)
	a.owner[addr], a.byID[id], a.last = id, addr, addr
	return nil
}

func (a *addresses) path(addr netip.Addr) string { return filepath.Join(a.dir, addr.String()) }

// link replaces the link of addr in one step.
func (a *addresses) link(addr netip.Addr, to string) error {
	tmp := a.path(addr) + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(to, tmp); err != nil {
		return err
	}
	return os.Rename(tmp, a.path(addr))
}

// release gives back what id has.
func (a *addresses) release(id string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	addr, ok := a.byID[id]
	if !ok {
		return nil
	}
	if err := a.link(addr, released); err != nil {
		return err
	}
	delete(a.owner, addr)
	delete(a.byID, id)
	a.freed[addr] = a.now()
	return nil
}

func (a *addresses) has(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.byID[id]
	return ok
}

func (a *addresses) owners() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.byID))
}
