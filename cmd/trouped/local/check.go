package local

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/place"
)

// CheckDataDir verifies the journal, keys and certificates of a stopped agent as its next
// start will, and changes nothing.
func CheckDataDir(dirs place.Dirs) place.DataCheck {
	check, err := checkDataDir(dirs)
	var advised *advice.Error
	switch {
	case errors.As(err, &advised):
		return place.DataCheck{Refused: true, Found: advised.Problem.Error(), Remedy: advised.Remedy()}
	case errors.As(err, &RefusedError{}):
		return place.DataCheck{Refused: true, Found: err.Error(), Remedy: "upgrade Troupe on this node"}
	case err != nil:
		return place.DataCheck{Refused: true, Found: err.Error(), Remedy: "check the disk and the permissions of " + dirs.Data}
	}
	return check
}

func checkDataDir(dirs place.Dirs) (check place.DataCheck, err error) {
	d, err := readDataDir(dirs, slog.New(slog.DiscardHandler))
	if err != nil {
		return check, err
	}
	repairs, err := d.checkKeys(false)
	if err != nil {
		return check, err
	}
	var problems []string
	for _, r := range repairs {
		problems = append(problems, r.problem.Error())
	}
	check.Found = "keys and certificates are intact"
	if !d.isMember() || d.isServer() {
		report, err := raftlog.Check(d.journalOptions())
		if err != nil {
			return check, err
		}
		switch {
		case report.Damage != nil && !d.hasPeers() && d.findQuorum() == nil:
			return check, d.adviseOnJournal(report.Damage)
		case report.Damage != nil:
			return place.DataCheck{Found: report.Damage.Error(), Remedy: "start the agent: it rebuilds the journal from the leader, if a majority of the servers is intact"}, nil
		case len(report.Repairable) > 0:
			problems = append(problems, "damaged files that the journal does not need: "+strings.Join(report.Repairable, ", "))
		}
		check.Found = fmt.Sprintf("keys, certificates and %d journal entries are intact", report.Entries)
		if len(report.SetAside) > 0 {
			check.Found += "; earlier repairs left old files in " + strings.Join(report.SetAside, ", ")
		}
	}
	if len(problems) > 0 {
		return place.DataCheck{Found: strings.Join(problems, "; "), Remedy: "start the agent: it repairs this and loses nothing"}, nil
	}
	return check, nil
}
