package dashboard_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

func TestAStatefulSetWithoutPodsKeepsItsPVCs(t *testing.T) {
	w := newWorld(t)
	w.put(&appsv1.StatefulSet{ObjectMeta: named("default", "db"), Spec: appsv1.StatefulSetSpec{
		Replicas: new(int32(0)), VolumeClaimTemplates: []corev1.PersistentVolumeClaim{{ObjectMeta: named("", "data")}},
	}})
	for _, name := range []string{"data-db-0", "data-db-replica-0"} {
		w.put(&corev1.PersistentVolumeClaim{ObjectMeta: named("default", name), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv-" + name}})
		w.volumes = append(w.volumes, &messages.VolumeSummary{Name: "pv-" + name, Claim: "default/" + name, BackupExemption: "it has opted out"})
	}
	shows(t, text(w.get("").Body.String()), "db default", "never Map")
	page := text(w.get("object?of=statefulsets.apps/default/db").Body.String())
	shows(t, page, "PVCs data-db-0")
	omits(t, page, "data-db-replica-0")
	shows(t, text(w.get("backups").Body.String()), "data-db-0", "never none it has opted out")
}

func TestDataWithoutBackupsIsNamed(t *testing.T) {
	w := newWorld(t)
	files, _ := w.deployment("files", 1, 1)
	pod := &files.Spec.Template.Spec
	pod.Containers = []corev1.Container{{Name: "main", VolumeMounts: []corev1.VolumeMount{{Name: "uploads"}, {Name: "settings", ReadOnly: true}}}}
	for _, name := range []string{"uploads", "settings"} {
		pod.Volumes = append(pod.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/" + name}}})
	}
	w.put(files, &corev1.PersistentVolumeClaim{ObjectMeta: named("default", "external"), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "of-a-driver"}})
	shows(t, text(w.get("").Body.String()), "files default", "not backed up host paths")
	page := text(w.get("backups").Body.String())
	shows(t, page, "external", "not backed up Troupe does not manage its volume", "/srv/uploads files default not backed up")
	omits(t, page, "/srv/settings")
	omits(t, text(w.getAs(w.grant("dev", "shop", "*"), "backups").Body.String()), "/srv/uploads")

	namespace := &corev1.Namespace{ObjectMeta: named("", "default")}
	w.put(namespace)
	record := persistent.NewHostPathRecord(namespace, persistent.HostPathName("files", "uploads"), "a")
	persistent.SetHostPath(record, &persistent.HostPath{Base: "/srv", Path: "uploads"})
	backup := persistent.BackupRecord{Repository: "default", Location: "a:/backups", Time: w.ago(5 * time.Hour).Time}
	w.put(persistent.With(record, persistent.Status{Place: persistent.Place{Node: "a"}, DefaultRepository: "default", Backups: []persistent.BackupRecord{backup}}),
		&corev1.Secret{ObjectMeta: named("kube-system", persistent.RepositoryPrefix+"default"), Data: map[string][]byte{persistent.Location: []byte(backup.Location)}})
	shows(t, text(w.get("").Body.String()), "5h ago host paths")
	shows(t, text(w.getAs(w.grant("ops", "default", "*"), "backups").Body.String()), "/srv/uploads files default 5h ago")
}
