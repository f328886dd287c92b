package service

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup"
)

// TestMain also serves as troupe-backup.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "serve" {
		if backup.Serve(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(envtest.Run(m))
}

func expectError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", what, err, want)
	}
}

// fixedState stands in for the cluster's datastore, whose backup has a snapshot and the keys for encryption at rest.
type fixedState struct{ snapshot []byte }

func (s *fixedState) Save(_ context.Context, w io.Writer) error {
	_, err := w.Write(s.snapshot)
	return err
}

func (*fixedState) Keys() ([]byte, error) { return []byte("the keys"), nil }

// location is a repository as its Secret describes it, and a node that uses it.
type location struct {
	t *testing.T
	*Server
	state  *fixedState
	secret *corev1.Secret
}

// newLocation returns a repository with the encryption key "key". at is "node:DIRECTORY" or "s3:URL".
func newLocation(t *testing.T, at string) location {
	state := &fixedState{[]byte("objects")}
	s := New(Config{Node: "node", Program: os.Executable, RunDir: t.TempDir(), State: state, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	return location{t, s, state, &corev1.Secret{Data: map[string][]byte{persistent.Location: []byte(at), persistent.Key: []byte("key")}}}
}

func (l location) with(key, value string) location {
	l.secret = l.secret.DeepCopy()
	l.secret.Data[key] = []byte(value)
	return l
}

// initialized records in the Secret that the repository has been created before.
func (l location) initialized() location {
	l.secret = l.secret.DeepCopy()
	persistent.SetRepositoryStatus(l.secret, persistent.RepositoryStatus{Initialized: true})
	return l
}

func (l location) repositoryAt(path string) *messages.Repository {
	r, _, err := persistent.RepositoryOf(l.secret, path)
	must.Succeed(l.t, err)
	return r
}

// verify checks that the repository is usable. Unless readOnly is set, it creates one that has never existed.
func (l location) verify(readOnly bool) (*messages.RepositoryVerified, error) {
	return l.VerifyRepository(l.t.Context(), &messages.VerifyRepository{Repository: l.repositoryAt(persistent.StatePath), ReadOnly: readOnly})
}

// backUp stores l.state at a path in the repository, for the cluster with that UID. A PVC's path is NAMESPACE/NAME.
func (l location) backUp(path, cluster string) error {
	_, err := l.BackUpState(l.t.Context(), &messages.BackUpState{To: l.repositoryAt(path), ClusterUid: cluster, Keep: 1})
	return err
}

// An empty directory in place of a known repository means that its disk is not mounted. Backups must not silently go
// to the file system underneath.
func TestUnmountedRepositoryIsNotRecreated(t *testing.T) {
	t.Parallel()
	mountPoint := filepath.Join(t.TempDir(), "disk [1]")
	l := newLocation(t, "node:"+mountPoint)
	if verified, err := l.verify(false); err != nil || !verified.Created {
		t.Fatalf("verify an empty directory: %v, %v", verified, err)
	}
	l = l.initialized()
	must.Succeed(t, l.backUp("default/old", ""), os.Rename(mountPoint, mountPoint+".unmounted"), os.Mkdir(mountPoint, 0o700))
	for _, path := range []string{"default/old", "default/new"} {
		r := l.repositoryAt(path)
		expectError(t, "back up "+path, l.backUp(path, ""), "mount its disk")
		_, err := l.ListBackups(t.Context(), r)
		expectError(t, "list "+path, err, "mount its disk")
		_, err = l.CreateTicket(t.Context(), &messages.CreateTicket{To: &messages.CreateTicket_Folder{Folder: r.GetFolder()}, Root: r.Root})
		expectError(t, "ticket for "+path, err, "mount its disk")
	}
	_, err := l.verify(false)
	expectError(t, "verify again", err, "--reinitialize")
	if left, _ := os.ReadDir(mountPoint); len(left) > 0 {
		t.Errorf("created below the mount point: %v", left)
	}
}

func TestVerifyRejectsUnusableDirectory(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	must.Succeed(t, os.WriteFile(file, nil, 0o600))
	_, err := newLocation(t, "node:"+file).verify(false)
	expectError(t, "a file", err, "not writable")
	_, err = newLocation(t, "node:"+t.TempDir()).verify(true)
	expectError(t, "read-only and empty", err, "no backups")
}

// checkKeyIsVerified checks that a wrong key is detected if only a PVC's repository exists, as from earlier releases.
func checkKeyIsVerified(l location) {
	must.Succeed(l.t, l.backUp("default/data", ""))
	_, err := l.with(persistent.Key, "wrong").verify(false)
	expectError(l.t, "a wrong key", err, "another key")
	if verified, err := l.verify(false); err != nil || verified.Created {
		l.t.Errorf("the right key: %v, %v", verified, err)
	}
}

func TestVerifyChecksKeyInDirectory(t *testing.T) {
	t.Parallel()
	checkKeyIsVerified(newLocation(t, "node:"+t.TempDir()))
}

type receivedState struct {
	grpc.ServerStream
	snapshot, keys []byte
}

func (*receivedState) Context() context.Context { return context.Background() }

func (r *receivedState) Send(p *messages.SnapshotPart) error {
	r.snapshot, r.keys = append(r.snapshot, p.Data...), append(r.keys, p.SealKeys...)
	return nil
}

// With Keep: 1, a new cluster's backups must not expire those of a lost cluster, which may still be needed for a
// restore.
func TestStateBackupsRotatePerCluster(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	for i, cluster := range []string{"lost", "fresh", "fresh"} {
		l.state.snapshot = bytes.Repeat(fmt.Append(nil, i), 600<<10)
		must.Succeed(t, l.backUp(persistent.StatePath, cluster))
	}
	verified, err := l.verify(true)
	all := verified.GetStateBackups()
	if err != nil || len(all) != 2 || all[0].ClusterUid != "lost" || all[1].ClusterUid != "fresh" {
		t.Fatalf("state backups: %v, %v; want one of each cluster", all, err)
	}
	got := &receivedState{}
	must.Succeed(t, l.FetchState(&messages.FetchState{From: l.repositoryAt(persistent.StatePath), Backup: all[1].Id}, got))
	if !bytes.Equal(got.snapshot, l.state.snapshot) || string(got.keys) != "the keys" {
		t.Errorf("fetched %d bytes and the keys %q", len(got.snapshot), got.keys)
	}
	if left, _ := os.ReadDir(l.config.RunDir); len(left) > 0 {
		t.Errorf("left in the run directory: %v", left)
	}
}
