package ctrd

import (
	"sync"
	"sync/atomic"
)

// maxCachedAccounts is how many bytes of accounts stay in memory for an image. Usual images have about 2 KiB.
const maxCachedAccounts = 16 << 10

// accounts holds an image's /etc/passwd and /etc/group.
type accounts struct{ passwd, group []byte }

// accountsCache shares one read between concurrent callers, and keeps its result unless that is large.
type accountsCache struct {
	read atomic.Pointer[func() (accounts, error)]
}

func (c *accountsCache) get(read func() (accounts, error)) (accounts, error) {
	shared := c.read.Load()
	for shared == nil {
		c.read.CompareAndSwap(nil, new(sync.OnceValues(read)))
		shared = c.read.Load()
	}
	files, err := (*shared)()
	if len(files.passwd)+len(files.group) > maxCachedAccounts {
		c.read.CompareAndSwap(shared, nil)
	}
	return files, err
}
