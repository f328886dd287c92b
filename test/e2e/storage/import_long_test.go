//go:build integration && long

package storage_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A client with a kubeconfig reaches a worker's volume through a follower and the WireGuard mesh. An interrupted transfer
// must fail visibly, and leave the volume unchanged. stallImport starts an import whose input stops halfway.
func TestImportAcrossNodes(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 1, "--wireguard") // two servers and one worker
	s, worker := volumeHost{c.Hosts[1], t}, c.Hosts[2]
	remote := []string{"--kubeconfig", e2e.Kubeconfig(t, s.Host)}
	source := sourceTree(t, "first")
	// The StatefulSet keeper has no replicas yet, but data-keeper-0 will be its first PVC. The import must therefore
	// create the volume on the node that the template selects. expectFiles compares an export with a directory
	// (import_test.go).
	s.subtest("the node follows the workload", func(s volumeHost) {
		pinned := strings.Replace(keeperStatefulSet(0), "      terminationGrace", "      nodeSelector: {kubernetes.io/hostname: "+worker.Name+"}\n      terminationGrace", 1)
		s.apply(pinned)
		s.waitOutput("imported on "+worker.Name, append(remote, "volume", "import", "data-keeper-0", source, "--size", "64Mi")...)
		s.expectFiles("data-keeper-0", source, remote...)
		volumeHost{worker, s.t}.expectFailure("this is a worker node", "volume", "export", "data-keeper-0", s.t.TempDir())
	})
	s.subtest("the volume's agent is killed during an import", func(s volumeHost) {
		stalled := s.stallImport("data-keeper-0")
		worker.Kill()
		if err := stalled.Wait(); err == nil || !strings.Contains(stalled.stderr.String(), "the volume is unchanged") {
			s.t.Errorf("want a failure that reports an unchanged volume, got %v: %s", err, stalled.stderr.String())
		}
		down := "node " + worker.Name + " is not responding"
		s.expectFailure(down, "volume", "import", "data-keeper-0", source)
		s.expectFailure(down, "volume", "export", "data-keeper-0", s.t.TempDir())
		worker.Up()
		s.waitOutput("was exported", "volume", "export", "data-keeper-0", s.t.TempDir())
		s.expectFiles("data-keeper-0", source)
	})
	s.subtest("the client's server is killed during an import", func(s volumeHost) {
		stalled := s.stallImport("data-keeper-0")
		s.Kill()
		if stalled.Wait() == nil {
			s.t.Error("the import succeeded")
		}
		s.Up()
		s.waitOutput("the server that received the data has stopped", "get", "events")
		s.expectFiles("data-keeper-0", source)
	})
	// With endMarker, this is a complete tar archive. Its 100 MiB exceed all buffers, so an unread export blocks.
	s.TroupeIn(unfinishedArchive(t, 100<<20)+endMarker, "volume", "import", "large", "-", "--size", "160Mi", "--to", worker.Name)
	s.subtest("an export that is not read fails with the cause", func(s volumeHost) {
		export, err := e2e.DialSDK(s.t, s.Host).ExportVolume(s.t.Context(), "default", "large")
		if err != nil {
			s.t.Fatal(err)
		}
		defer export.Close()
		lab.Eventually(s.t, e2e.Timeout, "the server stops the export", func() error {
			if log, err := os.ReadFile(filepath.Join(s.Data, "trouped.log")); !bytes.Contains(log, []byte("stopped an export")) {
				return errors.Join(err, errors.New("its log does not say so"))
			}
			return nil
		})
		if _, err := io.Copy(io.Discard, export); err == nil || !strings.Contains(err.Error(), "no data is read for a minute") {
			s.t.Errorf("reading the export: %v", err)
		}
	})
	s.subtest("tar rejects an export whose agent is killed", func(s volumeHost) {
		export := s.TroupeCommand(s.t.Context(), "volume", "export", "large", "-")
		out, err := export.StdoutPipe()
		var archive bytes.Buffer
		if err == nil {
			err = export.Start()
		}
		if err == nil {
			_, err = io.CopyN(&archive, out, 1<<20)
		}
		if err != nil {
			s.t.Fatal(err)
		}
		worker.Kill()
		defer worker.Up()
		_, _ = io.Copy(&archive, out) // Wait has the result
		list := exec.Command("tar", "-t")
		list.Stdin = &archive
		if exportErr, tarErr := export.Wait(), list.Run(); exportErr == nil || tarErr == nil {
			s.t.Errorf("want both to fail; export: %v; tar: %v", exportErr, tarErr)
		}
	})
}
