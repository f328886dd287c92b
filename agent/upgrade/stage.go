package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/agent/diskspace"
	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/messages"
)

// CheckFlag makes trouped verify that it can run with its other arguments, print its version and exit.
const CheckFlag = "check-upgrade"

// CheckPrograms starts each of the other programs beside this one. A trial would not run all of them.
func CheckPrograms() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, name := range deploy.Programs() {
		if name == "trouped" {
			continue
		}
		if err := exec.Command(filepath.Join(filepath.Dir(self), name), "--help").Run(); err != nil {
			return fmt.Errorf("the program %s does not run: %w", name, err)
		}
	}
	return nil
}

var checksumPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// StageRelease implements [messages.UpgradesServer].
func (s *Service) StageRelease(stream grpc.ClientStreamingServer[messages.ReleasePart, messages.Installation]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if !checksumPattern.MatchString(first.GetArchive()) {
		return status.Error(codes.InvalidArgument, "the first part needs the archive's SHA-256 checksum in lower-case hexadecimal")
	}
	archive, err := s.authenticate(first.GetArchive(), first.GetSigned())
	if err != nil {
		return err
	}
	if err := s.lockInstallation(); err != nil {
		return err
	}
	defer s.busy.Unlock()
	if first.GetArchive() == s.release.Archive() {
		return status.Error(codes.FailedPrecondition, "the node already runs this release")
	}
	root := s.release.Root()
	if err := root.Prune(s.release); err != nil {
		return err
	}
	guard := diskspace.NewGuard(string(root), s.Dirs.Data)
	r, err := root.Unpack(&partReader{stream, first.GetData()}, archive, guard)
	if refusal := guard.Refusal(); refusal != nil {
		return status.Error(codes.FailedPrecondition, refusal.Error())
	}
	if err != nil {
		return err
	}
	err = r.RestoreLabels(stream.Context())
	if err == nil {
		_, err = s.checkRelease(stream.Context(), r)
	}
	if err != nil {
		_ = root.Prune(s.release) // the next call tries again
		return err
	}
	i, _ := s.GetInstallation(stream.Context(), nil)
	return stream.SendAndClose(i)
}

// partReader reads the data of a stream's parts.
type partReader struct {
	stream grpc.ClientStreamingServer[messages.ReleasePart, messages.Installation]
	rest   []byte
}

func (p *partReader) Read(to []byte) (int, error) {
	for len(p.rest) == 0 {
		part, err := p.stream.Recv()
		if err != nil {
			return 0, err
		}
		p.rest = part.GetData()
	}
	n := copy(to, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// checkRelease verifies that the agent of r accepts this node's configuration and data, and returns its
// version. The running version must do so too, or a rollback would fail.
func (s *Service) checkRelease(ctx context.Context, r installation.Release) (version string, err error) {
	if _, err := runCheck(ctx, s.release); err != nil {
		return "", status.Errorf(codes.FailedPrecondition, "the running version would not start again, so a rollback would fail: %v", err)
	}
	if version, err = runCheck(ctx, r); err != nil {
		return "", status.Errorf(codes.FailedPrecondition, "the release cannot run on this node: %v", err)
	}
	return version, nil
}

func runCheck(ctx context.Context, r installation.Release) (version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c := exec.CommandContext(ctx, r.Agent(), append([]string{"--" + CheckFlag}, os.Args[1:]...)...)
	c.SysProcAttr, c.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) } // with a program that hangs
	out, err := c.Output()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil:
		return strings.TrimSpace(string(out)), nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", fmt.Errorf("its agent did not finish a check within %s", checkTimeout)
	case exited && strings.Contains(string(exit.Stderr), "unknown flag: --"+CheckFlag):
		return "", errors.New(`it is older than "troupe upgrade": run its install.sh on each node instead`)
	case exited && exitLine(string(exit.Stderr)) != "":
		return "", errors.New(exitLine(string(exit.Stderr)))
	}
	return "", fmt.Errorf("its agent failed a check: %w", err)
}
