package cni

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/container"
)

// attempt is one try to attach a sandbox to its CNI networks. It is stored on disk with everything that DEL
// needs, so that cleanup depends on no configuration file or flag.
type attempt struct {
	ContainerID string
	Pod         container.Pod
	Netns       string
	BinDirs     []string
	Timeout     time.Duration
	Networks    []Network // those that still need a DEL

	Complete  bool // every ADD succeeded
	Abandoned bool // the sandbox no longer uses it
	Retries   int  // failed DELs since it was abandoned
}

func (a *attempt) podName() string { return a.Pod.Namespace + "/" + a.Pod.Name }

// record holds the stored attempts of one sandbox while its directory is locked.
type record struct {
	plugins  *Plugins
	id       string
	lock     *os.File // the directory, with an exclusive flock
	attempts []*attempt
}

// current returns the attempt that is not abandoned, or nil.
func (r *record) current() *attempt {
	for _, a := range r.attempts {
		if !a.Abandoned {
			return a
		}
	}
	return nil
}

func (p *Plugins) dir(id string) string  { return filepath.Join(p.config.DataDir, "cni", id) }
func (p *Plugins) file(id string) string { return filepath.Join(p.dir(id), "attempts.json") }

// recordedSandboxes returns the IDs of the sandboxes that have a directory.
func (p *Plugins) recordedSandboxes() (ids []string, _ error) {
	entries, err := os.ReadDir(p.dir(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if e.IsDir() {
			ids = append(ids, e.Name())
		}
	}
	return ids, err
}

func (p *Plugins) read(id string) ([]*attempt, error) {
	raw, err := os.ReadFile(p.file(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var attempts []*attempt
	if err := json.Unmarshal(raw, &attempts); err != nil {
		p.config.Log.Warn("discarding a damaged record of CNI attachments; the plugins may keep the pod's addresses allocated", "file", p.file(id), "error", err)
		return nil, nil
	}
	return slices.DeleteFunc(attempts, func(a *attempt) bool { return a == nil }), nil
}

// withRecord calls f with the record of a sandbox, and removes the record if f leaves it empty.
func (p *Plugins) withRecord(ctx context.Context, id string, f func(*record) error) error {
	p.locks.Lock(id)
	defer func() { _ = p.locks.Unlock(id) }()
	lock, err := p.lockDir(ctx, id)
	if err != nil {
		return fmt.Errorf("open the record of CNI attachments: %w", err)
	}
	defer lock.Close()
	r := &record{plugins: p, id: id, lock: lock}
	if r.attempts, err = p.read(id); err != nil {
		return err
	}
	err = f(r)
	if len(r.attempts) == 0 {
		p.updateIndex(id, nil)
		err = errors.Join(err, os.RemoveAll(p.dir(id)))
	}
	return err
}

// lockDir creates and locks a sandbox's directory. It waits for the plugins of an agent that has exited,
// whose watchdog holds the lock until it has killed them.
func (p *Plugins) lockDir(ctx context.Context, id string) (*os.File, error) {
	if _, err := os.Stat(p.dir(id)); err != nil {
		if err := os.MkdirAll(p.dir(id), 0o700); err != nil {
			return nil, err
		}
		if err := errors.Join(atomicfile.SyncDir(p.dir("")), atomicfile.SyncDir(p.config.DataDir)); err != nil {
			return nil, err
		}
	}
	dir, err := os.Open(p.dir(id))
	if err != nil {
		return nil, err
	}
	for {
		if err = unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			return dir, nil
		}
		if errors.Is(err, unix.EWOULDBLOCK) {
			select {
			case <-time.After(20 * time.Millisecond):
				continue
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		dir.Close()
		return nil, err
	}
}

// save writes the attempts to disk, except abandoned ones that need no more DEL.
func (r *record) save() error {
	r.attempts = slices.DeleteFunc(r.attempts, func(a *attempt) bool { return a.Abandoned && len(a.Networks) == 0 })
	if len(r.attempts) == 0 {
		return nil // withRecord removes the directory
	}
	raw, err := json.Marshal(r.attempts)
	if err == nil {
		err = atomicfile.WriteSync(r.plugins.file(r.id), raw, 0o600)
	}
	r.plugins.updateIndex(r.id, r.attempts)
	if err != nil {
		return fmt.Errorf("record the CNI attachments: %w", err)
	}
	return nil
}

// updateIndex updates attached and retries from the attempts of a sandbox.
func (p *Plugins) updateIndex(id string, attempts []*attempt) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.attached, id)
	delete(p.retries, id)
	for _, a := range attempts {
		if a.Abandoned {
			p.retries[id] = time.Now().Add(retryDelay(a.Retries))
		} else {
			p.attached[id] = true
		}
	}
}
