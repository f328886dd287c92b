package volume

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/api/persistent"
)

// A backup repository is stored as a Secret. The note must not change the table, which scripts may parse.
func TestReadOnlyRepositoryIsNotedOnStderr(t *testing.T) {
	for _, readOnly := range []bool{false, true} {
		s := &corev1.Secret{Data: map[string][]byte{persistent.Location: []byte("a:/backups")}}
		s.Name = persistent.RepositoryPrefix + "old"
		persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{ReadOnly: readOnly})
		streams, _, stdout, stderr := genericiooptions.NewTestIOStreams()
		if err := (&volumes{IOStreams: streams}).printRepositories([]*corev1.Secret{s}); err != nil {
			t.Fatal(err)
		}
		table := strings.Join(strings.Fields(stdout.String()), " ")
		noted := strings.Contains(stderr.String(), "old is read-only")
		if table != "NAME LOCATION old a:/backups" || noted != readOnly {
			t.Errorf("read-only %v: stdout %q, stderr %q", readOnly, stdout, stderr)
		}
	}
}
