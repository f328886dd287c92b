package container

import (
	"crypto/sha256"
	"fmt"
	"sync"
)

// Auth holds registry credentials. The zero value is anonymous.
type Auth struct {
	Username, Password string
	// Provider names the credential provider plugin that issued them, if any. All its credentials
	// have one fingerprint, so that an image stays usable after its token has expired.
	Provider string
}

// Anyone is the fingerprint of the zero Auth.
const Anyone = "*"

// Fingerprint identifies credentials without revealing them.
func (a Auth) Fingerprint() string {
	if a == (Auth{}) {
		return Anyone
	}
	if a.Provider != "" {
		return fmt.Sprintf("%x", sha256.Sum256([]byte("provider "+a.Provider)))
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q:%q", a.Username, a.Password)))
}

// Progress tracks a pull. It is safe for concurrent use. A nil Progress ignores updates.
type Progress struct {
	mu    sync.Mutex
	blobs map[string]*blob
}

type blob struct{ size, storedBytes int64 }

// Step is a snapshot of a pull's progress. LayersHere and BytesHere count what the node already has. The totals
// grow as the pull discovers layers.
type Step struct {
	Layers, LayersHere int
	Bytes, BytesHere   int64
}

// Expect registers a blob, which may already be stored.
func (p *Progress) Expect(digest string, size int64, stored bool) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.ensureBlob(digest)
	b.size = size
	if stored {
		b.storedBytes = size
	}
}

// Here records how many bytes of a blob have arrived.
func (p *Progress) Here(digest string, bytes int64) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ensureBlob(digest).storedBytes = bytes
}

func (p *Progress) ensureBlob(digest string) *blob {
	b := p.blobs[digest]
	if b == nil {
		if p.blobs == nil {
			p.blobs = map[string]*blob{}
		}
		b = &blob{}
		p.blobs[digest] = b
	}
	return b
}

// Step returns the current progress.
func (p *Progress) Step() Step {
	var s Step
	if p == nil {
		return s
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.blobs {
		if b.size == 0 {
			continue // metadata, not a layer
		}
		s.Layers++
		s.Bytes += b.size
		s.BytesHere += min(b.storedBytes, b.size)
		if b.storedBytes >= b.size {
			s.LayersHere++
		}
	}
	return s
}
