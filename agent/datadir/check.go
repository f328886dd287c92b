package datadir

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// Check verifies the journal, keys and certificates of a stopped agent as its next
// start will, and changes nothing.
func Check(dirs agentdirs.Dirs) agentdirs.DataCheck {
	check, err := verify(dirs)
	var advised *advice.Error
	switch {
	case errors.As(err, &advised):
		return agentdirs.DataCheck{Refused: true, Found: advised.Problem.Error(), Remedy: advised.Remedy()}
	case errors.As(err, &lifecycle.RefusedError{}):
		// The data directory uses a feature that this version of Troupe lacks.
		return agentdirs.DataCheck{Refused: true, Found: err.Error(), Remedy: "upgrade Troupe on this node"}
	case err != nil:
		return agentdirs.DataCheck{Refused: true, Found: err.Error(), Remedy: "check the disk and the permissions of " + dirs.Data}
	}
	return check
}

func verify(dirs agentdirs.Dirs) (check agentdirs.DataCheck, err error) {
	if err := dirs.CheckVanished(); err != nil {
		return check, err
	}
	d, err := Read(dirs, slog.New(slog.DiscardHandler))
	if err != nil {
		return check, err
	}
	const joining = false
	repairs, err := d.checkKeys(joining)
	if err != nil {
		return check, err
	}
	var problems []string
	for _, r := range repairs {
		problems = append(problems, r.problem.Error())
	}
	check.Found = "keys and certificates are intact"
	storesJournal := !d.isMember() || d.isServer() // every node but a worker node
	if storesJournal {
		report, err := raftlog.Check(d.JournalOptions())
		if err != nil {
			return check, err
		}
		switch {
		case report.Damage != nil && !d.hasPeers() && d.FindQuorum() == nil:
			// No other server has the journal, so the agent cannot rebuild it.
			return check, d.AdviseOnJournal(report.Damage)
		case report.Damage != nil:
			return agentdirs.DataCheck{Found: report.Damage.Error(), Remedy: "start the agent: it rebuilds the journal from the leader, if a majority of the servers is intact"}, nil
		case len(report.Repairable) > 0:
			problems = append(problems, "damaged files that the journal does not need: "+strings.Join(report.Repairable, ", "))
		}
		check.Found = fmt.Sprintf("keys, certificates and %d journal entries are intact", report.Entries)
		if len(report.SetAside) > 0 {
			check.Found += "; earlier repairs left old files in " + strings.Join(report.SetAside, ", ")
		}
	}
	if err := pki.Inspect(d.caDir()).CheckCAExpiry(time.Now()); err != nil {
		return agentdirs.DataCheck{Refused: d.isServer(), Found: err.Error(), Remedy: d.expiredCARemedy()}, nil
	}
	if len(problems) > 0 {
		return agentdirs.DataCheck{Found: strings.Join(problems, "; "), Remedy: "start the agent: it repairs this and loses nothing"}, nil
	}
	return check, nil
}

// CheckJoin fails unless the node is a member of the cluster of its join token. It reports
// whether the token has a server address that the node needs. An agent may be running.
func CheckJoin(s *settings.Settings) (newServers bool, err error) {
	token, err := pki.ParseToken(s.Join)
	if err != nil {
		return false, fmt.Errorf("--join: %w", err)
	}
	switch alone := !HasJoined(s.DataDir); {
	case alone && token.Role.IsServer():
		return false, errors.New(`--join: this host runs a single-node cluster, and a joining node must be empty to become a server: run "troupe down --purge" first, which deletes that cluster's objects and images`)
	case alone:
		return false, errors.New(`--join: this host runs a single-node cluster: to give that up, run "troupe down" and join again, which keeps its images and volumes; "troupe down --purge" deletes its data instead`)
	}
	store, err := pki.Open(filepath.Join(s.DataDir, PKIDir), nil)
	if err != nil {
		return false, err
	}
	if join.LockedOut(context.Background(), store, token) { // its pods must stop, because it gets another pod CIDR
		return false, fmt.Errorf(`this host is no longer a member of cluster %s: run "troupe down", which keeps its volumes, and then "troupe up" with --join TOKEN and an unused token; "troupe down --purge" deletes its data instead`, store.Cluster().Name)
	}
	if err := store.Belongs(token.CA); err != nil {
		return false, fmt.Errorf("--join: %w", err)
	}
	known := discovery.OpenSeeds(filepath.Join(s.DataDir, SeedsFile), slog.New(slog.DiscardHandler)).Addresses()
	servers := token.Servers()
	if len(servers) == 0 {
		return false, nil
	}
	tokenCreator := servers[0]
	return !slices.Contains(known, tokenCreator), nil
}
