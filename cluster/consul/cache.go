package consul

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// load reads the cached members. There are none before the first start.
func load(file string) (known []record, err error) {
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

// save caches the members for the next start. It logs only the first of consecutive failures.
func (p *Provider) save(known []record) {
	file := p.agent.config.Known
	if file == "" {
		return
	}
	err := write(file, known)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && !p.unsaved {
		p.log.Warn("cannot save the member list, which is needed to start without Consul", "error", err)
	}
	p.unsaved = err != nil
}

func write(file string, known []record) error {
	text, err := json.MarshalIndent(known, "", "\t")
	if err != nil {
		return err
	}
	return atomicfile.Write(file, append(text, '\n'), 0o600)
}
