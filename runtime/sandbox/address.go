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

// reuseDelay is how long a released address is avoided, because connections and caches may still refer to its
// last owner.
const reuseDelay = time.Minute

// released is the symlink target of a released address. It is not a valid sandbox ID.
const released = "-"

// addresses is the node's pod IP allocator. Each allocation is a symbolic link in dir,
// named after the address and pointing to the sandbox ID, so it is written atomically
// and survives a restart of the agent.
type addresses struct {
	dir string
	now func() time.Time

	mu            sync.Mutex
	owner         map[netip.Addr]string // the sandbox ID of each allocated address
	byID          map[string]netip.Addr
	releasedAt    map[netip.Addr]time.Time
	lastAllocated netip.Addr // the next search starts after it
}

func openAddresses(dir string) (*addresses, error) {
	a := &addresses{
		dir: dir, now: time.Now,
		owner: map[netip.Addr]string{}, byID: map[string]netip.Addr{}, releasedAt: map[netip.Addr]time.Time{},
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
			// A temporary link from an interrupted update.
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
			info, err := e.Info() // its mtime is the release time
			if err != nil {
				return nil, err
			}
			a.releasedAt[addr] = info.ModTime()
			continue
		}
		a.owner[addr] = id
		a.byID[id] = addr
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
	addr := a.lastAllocated.Next()
	if !usable(cidr, addr) || addr.Less(first) {
		addr = first
	}
	var oldest netip.Addr // the earliest released of those within reuseDelay
	// Go around the range once, wrapping at its end.
	for start := addr; ; {
		if !usable(cidr, addr) {
			addr = first
		} else {
			if _, owned := a.owner[addr]; !owned {
				at, wasFreed := a.releasedAt[addr]
				if !wasFreed || a.now().Sub(at) >= reuseDelay {
					return addr, a.take(addr, id)
				}
				if !oldest.IsValid() || at.Before(a.releasedAt[oldest]) {
					oldest = addr
				}
			}
			addr = addr.Next()
		}
		if addr == start {
			break
		}
	}
	if !oldest.IsValid() {
		return netip.Addr{}, fmt.Errorf("no free pod IP in %v: delete pods, or give the node a larger pod CIDR: %w", cidr, container.ErrBusy)
	}
	return oldest, a.take(oldest, id)
}

// usable reports whether addr is in cidr and is not its last (broadcast) address.
func usable(cidr netip.Prefix, addr netip.Addr) bool {
	return addr.IsValid() && cidr.Contains(addr) && cidr.Contains(addr.Next())
}

// gateway returns the node's own address in its pod CIDR, which is the first.
func gateway(cidr netip.Prefix) netip.Addr { return cidr.Masked().Addr().Next() }

// take assigns a free address to id.
func (a *addresses) take(addr netip.Addr, id string) error {
	if err := a.link(addr, id); err != nil {
		return err
	}
	delete(a.releasedAt, addr)
	a.owner[addr] = id
	a.byID[id] = addr
	a.lastAllocated = addr
	return nil
}

func (a *addresses) path(addr netip.Addr) string { return filepath.Join(a.dir, addr.String()) }

// link atomically replaces the symlink of addr.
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

// release frees the address of id, if it has one.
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
	a.releasedAt[addr] = a.now()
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
