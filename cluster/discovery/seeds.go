package discovery

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// Seeds are the servers' TLS addresses for a node whose replica is empty or outdated. They
// come from a join token, then from the Node objects, and are kept in a file.
type Seeds struct {
	file string
	log  *slog.Logger

	mu          sync.Mutex
	saved       []string // the file's content
	fromToken   []string // kept until the replica shows a change of the servers
	fromReplica []string // nil until the replica has shown a server
}

type seedFile struct {
	Servers []string `json:"servers"`
}

// OpenSeeds reads file. A damaged file is ignored, because the replica has the same addresses.
func OpenSeeds(file string, log *slog.Logger) *Seeds {
	var content seedFile
	text, err := os.ReadFile(file)
	if err == nil {
		err = checkedjson.Unmarshal(text, &content)
	}
	if err != nil {
		content = seedFile{}
		if !errors.Is(err, fs.ErrNotExist) {
			log.Warn("ignoring the saved server addresses", "file", file, "error", err)
		}
	}
	return &Seeds{file: file, log: log, saved: content.Servers}
}

// Add adds the addresses of a join token.
func (s *Seeds) Add(addresses []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fromToken = addresses
	return s.save(union(addresses, s.saved))
}

// Addresses returns the seeds, sorted.
func (s *Seeds) Addresses() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return union(s.fromToken, s.saved)
}

// replace records the servers that the replica shows. An empty replica changes nothing.
func (s *Seeds) replace(servers []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	servers = union(servers) // sorts and removes duplicates
	if len(servers) == 0 || slices.Equal(servers, s.fromReplica) {
		return
	}
	if s.fromReplica != nil { // the first view may be older than the token
		s.fromToken = nil
	}
	s.fromReplica = servers
	if err := s.save(servers); err != nil {
		s.log.Warn("cannot save the server addresses for the next start", "error", err)
	}
}

// save writes the file if its content changes. The caller holds mu.
func (s *Seeds) save(servers []string) error {
	if slices.Equal(servers, s.saved) {
		return nil
	}
	s.saved = servers
	text, err := checkedjson.Marshal(seedFile{servers})
	if err != nil {
		return err
	}
	return atomicfile.WriteSync(s.file, text, 0o600)
}

func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}
