package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/probe"
)

const hookTimeout = 5 * time.Minute

// pendingHookExt is the extension of files that record a hook whose after command has not run yet.
const pendingHookExt = ".hook"

// withHooks calls f between the pods' before and after commands. The after commands always run, if necessary in
// the next agent: a database may be locked until then.
func (s *Server) withHooks(ctx context.Context, hooks []*messages.BackupHook, f func() error) error {
	if len(hooks) == 0 {
		return f()
	}
	// Each call handles the first hook and recurses, so the after commands run in reverse order.
	h := hooks[0]
	pendingFile := filepath.Join(s.config.RunDir, rand.Text()+pendingHookExt)
	text, err := proto.Marshal(h)
	if err := errors.Join(err, os.WriteFile(pendingFile, text, 0o600)); err != nil {
		return err
	}
	if err = s.runHook(ctx, h, "before", h.Before); err == nil {
		err = s.withHooks(ctx, hooks[1:], f)
	}
	afterErr := s.runAfterHook(context.WithoutCancel(ctx), h)
	if afterErr != nil && s.config.Store.Closed() { // the agent is stopping, so the next one must run it
		return errors.Join(err, afterErr)
	}
	return errors.Join(err, afterErr, os.Remove(pendingFile))
}

// Recover deletes the temporary files of interrupted backups, and starts their pending after commands. Call it
// before the first request.
func (s *Server) Recover(ctx context.Context) {
	if err := os.RemoveAll(s.config.Store.StagingDir()); err != nil {
		s.config.Log.Warn("cannot remove the temporary files of an interrupted backup", "error", err)
	}
	leftovers, _ := os.ReadDir(s.config.RunDir) // usually it does not exist
	for _, f := range leftovers {
		file := filepath.Join(s.config.RunDir, f.Name())
		h := &messages.BackupHook{}
		go func() {
			var err error
			text, _ := os.ReadFile(file) // an unreadable file yields a hook without a command
			if filepath.Ext(file) == pendingHookExt && proto.Unmarshal(text, h) == nil {
				err = s.runAfterHook(ctx, h)
			}
			if err := errors.Join(err, os.RemoveAll(file)); err != nil {
				s.config.Log.Warn("cannot run the after-backup hook of an interrupted backup", "error", err)
			}
		}()
	}
}

// runAfterHook runs the after command, and waits up to hookTimeout for a container runtime that is being restarted.
func (s *Server) runAfterHook(ctx context.Context, h *messages.BackupHook) error {
	const retryDelay = 2 * time.Second
	deadline := time.Now().Add(hookTimeout)
	for {
		err := s.runHook(ctx, h, "after", h.After)
		if !errors.Is(err, container.ErrGone) || s.config.Store.Closed() || time.Now().After(deadline) {
			return err
		}
		time.Sleep(retryDelay)
	}
}

// runHook runs a command in the hook's container. It does nothing if the container is not running.
func (s *Server) runHook(ctx context.Context, h *messages.BackupHook, when string, command []string) error {
	if len(command) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	all, err := s.config.Runtime.Containers(ctx)
	i := slices.IndexFunc(all, func(c container.Container) bool {
		return c.Sandbox == h.PodUid && c.Name == h.Container && c.State == container.Running
	})
	if i >= 0 {
		_, err = probe.New(s.config.Runtime).Command(ctx, all[i].ID, command)
	}
	if err != nil {
		return fmt.Errorf("troupe.sh/%s-backup in container %s: %w", when, h.Container, err)
	}
	return nil
}
