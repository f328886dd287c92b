package ctrd

import (
	"context"
	"errors"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/runtime/container"
)

func TestEveryErrorOfTheRuntimeFailsTheTestContainer(t *testing.T) {
	for want, errs := range map[nodecheck.Outcome][]error{
		nodecheck.Passed: {nil, errors.New("exec /troupe-keeper: no such file or directory")},
		nodecheck.Failed: {
			errors.New("exit status 1"), errors.New(`exec: "runc": executable file not found in $PATH`), syscall.ENOEXEC,
			errors.New(`error mounting "/troupe-keeper": no space left on device`),
			context.DeadlineExceeded, container.ErrGone, errors.New("signal: killed"), errors.New("runc run exited with code 137"),
			syscall.EAGAIN, syscall.ENOMEM, syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE,
		},
	} {
		for _, err := range errs {
			if got := testResult(err).Outcome; got != want {
				t.Errorf("the error %v has the outcome %q, want %q", err, got, want)
			}
		}
	}
}
