package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/troupe-sh/troupe/internal/must"
)

// archive is the application that Velero backs up. It writes nothing itself, so its files can only come from a restore.
const archive = `
apiVersion: v1
kind: Namespace
metadata: {name: archive}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: archive}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: archive, namespace: archive}
spec:
  selector: {matchLabels: {app: archive}}
  template:
    metadata: {labels: {app: archive}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]
      containers:
      - name: c
        image: busybox:1.28
        command: [sleep, "3600"]
        volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /scratch}]
`

const (
	writeFiles = `mkdir -p /data/files/private /scratch/files
head -c 5000000 /dev/urandom >/data/files/large
echo secret >/data/files/private/key
chown -R 1234:5678 /data/files/private
chmod 600 /data/files/private/key
ln -s private/key /data/files/link
echo draft >/scratch/files/draft`
	describeFiles = `find /data/files /scratch/files | sort | xargs stat -c '%N %F %u:%g %a'
find /data/files /scratch/files -type f | sort | xargs sha256sum`
)

// velero checks Velero's file system backup. A namespace is backed up to S3, deleted with its volume, and restored.
func velero(s site) {
	run := func(args ...string) { s.Exec(s.program("velero"), append(args, "--kubeconfig", s.kubeconfig)...) }
	credentials := filepath.Join(s.Dir, "s3-credentials")
	must.Succeed(s.t, os.WriteFile(credentials, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = test\n"), 0o600))
	run("install", "--image", "velero/velero:v1.18.3", "--provider", "aws", "--plugins", "velero/velero-plugin-for-aws:v1.14.3",
		"--bucket", "velero", "--secret-file", credentials, "--use-volume-snapshots=false",
		"--backup-location-config", "region=here,s3ForcePathStyle=true,checksumAlgorithm=,s3Url="+s.serveBucket("velero"),
		"--use-node-agent", "--kubelet-root-dir", s.KubeletDir())
	s.rolledOut("velero", "deployment/velero")
	s.rolledOut("velero", "daemonset/node-agent")
	awaitPhase := func(object, phase string) {
		s.eventually(object+" is "+phase, func() error {
			if s.field("{.status.phase}", object, "-n", "velero") != phase {
				return fmt.Errorf("its status is %s", s.field("{.status}", object, "-n", "velero"))
			}
			return nil
		})
	}
	awaitPhase("backupstoragelocation/default", "Available")

	s.apply(archive)
	s.rolledOut("archive", "deployment/archive")
	inPod := func(script string) string {
		return s.Troupe("exec", "-n", "archive", "deployment/archive", "--", "sh", "-ec", script)
	}
	inPod(writeFiles)
	saved := inPod(describeFiles)
	if !strings.Contains(saved, "1234:5678 600") {
		s.t.Fatalf("the files were not written:\n%s", saved)
	}
	volume := s.field("{.spec.volumeName}", "pvc/data", "-n", "archive")
	run("backup", "create", "archive", "--include-namespaces", "archive", "--default-volumes-to-fs-backup")
	awaitPhase("backups.velero.io/archive", "Completed")

	s.Troupe("delete", "namespace", "archive", "--timeout", waitTimeout.String())
	s.Troupe("delete", "pv", volume, "--timeout", waitTimeout.String()) // Troupe would keep its data for a week

	run("restore", "create", "archive", "--from-backup", "archive")
	awaitPhase("restores.velero.io/archive", "Completed")
	s.rolledOut("archive", "deployment/archive")
	if restored := inPod(describeFiles); restored != saved {
		s.t.Fatalf("the restored files are:\n%s\nwant:\n%s", restored, saved)
	}
}

// serveBucket serves an S3 bucket from memory at the first node's address, and returns the server's URL.
func (s site) serveBucket(name string) string {
	buckets := s3mem.New()
	var listener net.Listener
	must.Succeed(s.t, buckets.CreateBucket(name), s.In(func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(s.Addr.String(), "0"))
		return err
	}))
	server := &http.Server{Handler: gofakes3.New(buckets).Server()}
	go func() { _ = server.Serve(listener) }() // returns when the server is closed
	s.t.Cleanup(func() { server.Close() })
	return "http://" + listener.Addr().String()
}
