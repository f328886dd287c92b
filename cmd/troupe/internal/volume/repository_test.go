package volume

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/must"
)

// A backup repository is stored as a Secret. The note must not change the table, which scripts may parse.
func TestReadOnlyRepositoryIsNotedOnStderr(t *testing.T) {
	for _, readOnly := range []bool{false, true} {
		s := &corev1.Secret{Data: map[string][]byte{persistent.Location: []byte("a:/backups")}}
		s.Name = persistent.RepositoryPrefix + "old"
		persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{ReadOnly: readOnly})
		streams, _, stdout, stderr := genericiooptions.NewTestIOStreams()
		if err := (&volumes{IOStreams: streams}).printRepositories([]*corev1.Secret{s}, nil); err != nil {
			t.Fatal(err)
		}
		table := strings.Join(strings.Fields(stdout.String()), " ")
		noted := strings.Contains(stderr.String(), "old is read-only")
		if table != "NAME LOCATION SIZE MAINTAINED old a:/backups <unknown> never" || noted != readOnly {
			t.Errorf("read-only %v: stdout %q, stderr %q", readOnly, stdout, stderr)
		}
	}
}

func TestRepositoryListSumsTheLatestRecords(t *testing.T) {
	record := func(location, path string, mebibytes int64, age time.Duration, cause string) maintenance.Record {
		at := time.Now().Add(-age)
		return maintenance.Record{
			Repository: maintenance.Repository{Location: location, Path: path}, Bytes: mebibytes << 20, Maintained: at, Attempted: at, Cause: cause,
		}
	}
	s := &corev1.Secret{Data: map[string][]byte{persistent.Location: []byte("a:/backups")}}
	s.Name = persistent.RepositoryPrefix + "default"
	maintenance.SetRecords(s, []maintenance.Record{record("a:/backups", persistent.StatePath, 10, time.Hour, "")})
	streams, _, stdout, stderr := genericiooptions.NewTestIOStreams()
	must.Succeed(t, (&volumes{IOStreams: streams}).printRepositories([]*corev1.Secret{s}, []maintenance.Record{
		record("a:/backups", "shop/data", 20, 9*time.Hour, "the disk is read-only"),
		record("a:/backups", "shop/data", 40, 90*time.Hour, "of a deleted PVC"),
		record("b:/other", "shop/data", 80, time.Hour, "elsewhere"),
	}))
	if got := strings.Join(strings.Fields(stdout.String()), " "); !strings.HasSuffix(got, "a:/backups "+output.BinarySize(30<<20)+" 9h ago") {
		t.Errorf("the list is %q, want 30 MiB and 9 hours", got)
	}
	if got := stderr.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "the disk is read-only") {
		t.Errorf("the notes are %q, want only that of the current record", got)
	}
}
