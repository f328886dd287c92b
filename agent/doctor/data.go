package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// dataIntact verifies the data directory of a stopped agent.
func dataIntact(ctx context.Context, e *examination) Finding {
	check, err := e.CheckData(ctx, e.Dirs)
	switch {
	case errors.Is(err, agentdirs.ErrTaken):
		return ok("the running agent verified the data directory when it started; stop it to verify again")
	case errors.Is(err, ErrNotFound):
		return ok("no agent has stored data in " + e.Dirs.Data)
	case err != nil:
		return unknown(err)
	case check.Refused:
		return fail(check.Found, check.Remedy)
	case check.Remedy != "":
		return warn(check.Found, check.Remedy)
	}
	return ok(check.Found)
}

// CheckData implements [Probe]. Only trouped can read the journal.
func (m Machine) CheckData(ctx context.Context, dirs agentdirs.Dirs) (check agentdirs.DataCheck, err error) {
	if entries, err := os.ReadDir(dirs.Data); err != nil || len(entries) == 0 {
		return check, cmp.Or(probeError(err), ErrNotFound)
	}
	if !m.Root() {
		return check, ErrNotRoot
	}
	if taken, err := dirs.Taken(); err != nil || taken {
		return check, cmp.Or(err, agentdirs.ErrTaken)
	}
	trouped, err := m.Program("trouped")
	if err != nil {
		return check, errors.New("trouped is not installed")
	}
	out, err := exec.CommandContext(ctx, trouped, "--check-data", "--data-dir", dirs.Data, "--run-dir", dirs.Run).Output()
	if err == nil {
		err = json.Unmarshal(out, &check)
	}
	if err != nil {
		return check, fmt.Errorf("%s --check-data: %w", trouped, err)
	}
	return check, nil
}
