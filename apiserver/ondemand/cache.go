package ondemand

import (
	"sync"
	"time"
)

// Cache holds values that are expensive to build and to keep. It builds a value on first use,
// and drops it when it has been unused for Idle. It holds one version of each key.
type Cache[V any] struct {
	Idle time.Duration

	mu      sync.Mutex
	entries map[string]*entry[V]
}

type entry[V any] struct {
	version string
	users   int         // guarded by Cache.mu
	expiry  *time.Timer // guarded by Cache.mu; runs while users is 0

	mu    sync.Mutex // held while value is built
	built bool
	value V
}

// Use calls use with the value of key at version, and keeps the value at least until use
// returns. Concurrent callers share one call of build. An error of build is not cached.
func (c *Cache[V]) Use(key, version string, build func() (V, error), use func(V)) error {
	e := c.acquire(key, version)
	defer c.release(key, e)
	value, err := e.get(build)
	if err == nil {
		use(value)
	}
	return err
}

// Get is [Cache.Use] for a value that the caller needs only briefly.
func (c *Cache[V]) Get(key, version string, build func() (V, error)) (value V, err error) {
	err = c.Use(key, version, build, func(v V) { value = v })
	return value, err
}

func (e *entry[V]) get(build func() (V, error)) (V, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.built {
		return e.value, nil
	}
	value, err := build()
	if err == nil {
		e.value, e.built = value, true
	}
	return value, err
}

func (c *Cache[V]) acquire(key, version string) *entry[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[key]
	if e != nil && e.expiry != nil {
		e.expiry.Stop()
	}
	if e == nil || e.version != version { // the users of a replaced entry keep their value
		if c.entries == nil {
			c.entries = map[string]*entry[V]{}
		}
		e = &entry[V]{version: version}
		c.entries[key] = e
	}
	e.users++
	return e
}

func (c *Cache[V]) release(key string, e *entry[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.users--
	if e.users > 0 || c.entries[key] != e {
		return // still in use, or already replaced by another version
	}
	if e.expiry == nil {
		e.expiry = time.AfterFunc(c.Idle, func() { c.expire(key) })
	} else {
		e.expiry.Reset(c.Idle)
	}
}

// expire looks the entry up by key, so that a stopped timer does not keep a replaced value alive.
func (c *Cache[V]) expire(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key]; e != nil && e.users == 0 {
		delete(c.entries, key)
	}
}
