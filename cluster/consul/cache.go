package consul

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// loadCache reads the members' Consul registrations that saveCache wrote. There are none before the first start.
func loadCache(file string) (known []record, err error) {
	if file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &known)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return known, nil
}

// saveCache caches the members for the next start. It logs only the first of consecutive failures.
func (p *Provider) saveCache(known []record) {
	file := p.consul.config.Known
	if file == "" {
		return
	}
	err := writeCache(file, known)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && !p.saveFailed {
		p.log.Warn("cannot save the member list, which is needed to start without Consul", "error", err)
	}
	p.saveFailed = err != nil
}

func writeCache(file string, known []record) error {
	text, err := json.MarshalIndent(known, "", "\t")
	if err != nil {
		return err
	}
	return atomicfile.Write(file, append(text, '\n'), 0o600)
}
