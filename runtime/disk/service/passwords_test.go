package service

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/passwords"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
	"github.com/troupe-sh/troupe/runtime/host"
)

// directClient calls a Server without gRPC.
type directClient struct {
	messages.DisksClient
	server *Server
}

func (c directClient) CreateTicket(ctx context.Context, m *messages.CreateTicket, _ ...grpc.CallOption) (*messages.Ticket, error) {
	return c.server.CreateTicket(ctx, m)
}

func (c directClient) ConvertRepository(ctx context.Context, m *messages.ConvertRepository, _ ...grpc.CallOption) (*messages.RepositoryConverted, error) {
	return c.server.ConvertRepository(ctx, m)
}

func (s *Server) callDirectly(_ string, f func(messages.DisksClient) error) error {
	return f(directClient{server: s})
}

// The password is that of: printf %s default/data | openssl dgst -sha256 -hmac key
func TestPasswordOpensOnlyItsOwnBackups(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	password := l.repositoryAt("default/data").Key
	if want := "db70c1e20e85c4fbdebd1d8ce644f27ead63ade0c9ab09793e331a0b890c3b0a"; password != want {
		t.Errorf("the password is %s, want %s", password, want)
	}
	for _, path := range []string{"default/other", persistent.StatePath} {
		must.Succeed(t, l.backUp(path, ""))
		r := l.repositoryAt(path)
		r.Key = password
		_, err := l.ListBackups(t.Context(), r)
		expectError(t, path, err, "another key")
	}
}

func TestExistingRepositoryGetsItsOwnPassword(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	own := l.repositoryAt("default/data")
	isUpgraded := false
	leader := passwords.Leader{
		Node: "node", Disks: l.callDirectly, Repositories: func(string) *corev1.Secret { return l.secret },
		IsUpgraded: func(context.Context, passwords.Access) (bool, error) { return isUpgraded, nil },
	}
	var sent []string
	backUp := func() {
		t.Helper()
		must.Get(passwords.Call(t.Context(), leader, own, passwords.Write, func(r *messages.Repository) (*order.Report, error) {
			sent = append(sent, r.Key)
			o := order.Order{Verb: order.BackUp, Claim: r.Path, Disk: "disk", Path: treetest.MemoryDir(t), Scratch: tree.Scratch{Dir: t.TempDir()}}
			report, err := l.runBackupProcess(t.Context(), r, o, func(f func(context.Context) error) error { return f(t.Context()) })
			return &report, toStatus(err)
		}))(t)
	}
	expectBackups := func(want int) {
		t.Helper()
		list := must.Get(passwords.Call(t.Context(), leader, own, passwords.Read, func(r *messages.Repository) (*messages.BackupList, error) {
			sent = append(sent, r.Key)
			return l.ListBackups(t.Context(), r)
		}))(t)
		if len(list.Backups) != want {
			t.Errorf("there are %d backups, want %d", len(list.Backups), want)
		}
	}
	formatPath := filepath.Join(own.GetFolder(), formatFile)

	backUp()
	original := must.Get(os.ReadFile(formatPath))(t)
	isUpgraded, sent = true, nil
	expectBackups(1)
	if !slices.Equal(must.Get(os.ReadFile(formatPath))(t), original) {
		t.Error("reading has changed the repository")
	}
	backUp()
	must.Succeed(t, os.WriteFile(formatPath, original, 0o600)) // as if the conversion had ended between its two writes
	expectBackups(2)
	backUp()
	if slices.Contains(sent, "key") {
		t.Error("a node has received the repository's key after the upgrade")
	}
	for _, key := range []string{own.Key, "key"} {
		r := l.repositoryAt("default/data")
		r.Key = key
		if list := must.Get(l.ListBackups(t.Context(), r))(t); len(list.Backups) != 3 {
			t.Errorf("%s opens %d backups, want 3", key, len(list.Backups))
		}
	}
}

// A node has put the files of the cluster state in the place of its PVC's, to get their keys under its own password.
func TestConversionRevealsNoOtherKeys(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	must.Succeed(t, l.backUp(persistent.StatePath, ""))
	state := l.repositoryAt(persistent.StatePath)
	convert := func(path string) (*messages.RepositoryConverted, error) {
		r := l.repositoryAt(path)
		r.Key = persistent.KeyOf(l.secret)
		return l.ConvertRepository(t.Context(), &messages.ConvertRepository{Repository: r})
	}
	must.Succeed(t, os.CopyFS(l.repositoryAt("default/whole").GetFolder(), os.DirFS(state.GetFolder())))
	_, err := convert("default/whole")
	expectError(t, "a copy of everything", err, `holds the backups of "state"`)

	// The format blob alone looks like a repository whose first backup has failed.
	bare := l.repositoryAt("default/bare")
	stateFormat := must.Get(os.ReadFile(filepath.Join(state.GetFolder(), formatFile)))(t)
	must.Succeed(t, os.Mkdir(bare.GetFolder(), 0o700), os.WriteFile(filepath.Join(bare.GetFolder(), formatFile), stateFormat, 0o600))
	converted := must.Get(convert("default/bare"))(t)
	if old := must.Get(os.ReadFile(filepath.Join(bare.GetFolder(), "troupe.old-format.f")))(t); !slices.Equal(old, stateFormat) {
		t.Error("the conversion has not kept the keys that it replaced")
	}
	must.Succeed(t, l.backUp("default/bare", ""))
	state.Key, state.Format = bare.Key, converted.Format
	_, err = l.ListBackups(t.Context(), state)
	expectError(t, "the state with the converted format blob", err, "decrypt")
}

// The worker gets only requests for tickets, which have no key.
func TestServerWorksOnAWorkersDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must.Succeed(t, newLocation(t, "node:"+dir).backUp("default/data", ""))
	worker := New(Config{Node: "worker", Program: func() (string, error) { return "", errors.New("the worker has no key") }})
	files := httptest.NewServer(worker.Before(http.NotFoundHandler(), func(*http.Request) string { return "node" }))
	defer files.Close()
	l := newLocation(t, "worker:"+dir)
	l.config.Disks = worker.callDirectly
	l.config.To = func(string) (*http.Transport, error) {
		return &http.Transport{DialTLSContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", files.Listener.Addr().String())
		}}, nil
	}

	_, err := l.with(persistent.Key, "wrong").verify(true)
	expectError(t, "a wrong key", err, "another key")
	if verified := must.Get(l.verify(false))(t); verified.Created {
		t.Error("the verification has not found the backups")
	}
	maintainer := l.Maintenance(func(context.Context) (host.Facts, error) { return host.Facts{MemoryFree: 2 << 30}, nil }, func(context.Context) error { return nil })
	for path, want := range map[string]int{"default/data": 1, "default/missing": 0} {
		r := l.repositoryAt(path)
		list := must.Get(l.ListBackups(t.Context(), r))(t)
		result := must.Get(maintainer.MaintainRepository(t.Context(), &messages.MaintainRepository{Repository: r, Cluster: "one"}))(t)
		if len(list.Backups) != want || result.Error != "" || (result.Bytes > 0) != (want > 0) {
			t.Errorf("%s: got %v and %v, want %d backups", path, list, result, want)
		}
	}
	created := must.Get(filepath.Glob(filepath.Join(dir, "*/*")))(t)
	if want := []string{filepath.Join(dir, persistent.StatePath), filepath.Join(dir, "default/data")}; !slices.Equal(created, want) {
		t.Errorf("the directories are %v, want %v", created, want)
	}
}
