package apiserver

import (
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/apinote"
)

// withKeptDataNotes adds a note to the response if deleting a PVC, namespace or PersistentVolume keeps data.
func (s *Server) withKeptDataNotes(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		if ok && info.Verb == "delete" && info.APIGroup == corev1.GroupName {
			if note := keptDataNote(s.config.Store.Hub(), info); note != "" {
				w = noteWriter{w, note}
			}
		}
		h.ServeHTTP(w, r)
	})
}

// noteWriter adds a note to a successful response.
type noteWriter struct {
	http.ResponseWriter
	note string
}

// WriteHeader implements [http.ResponseWriter].
func (w noteWriter) WriteHeader(code int) {
	header, err := utilnet.NewWarningHeader(apinote.Code, "", w.note)
	if err == nil && code < http.StatusMultipleChoices {
		w.Header().Add("Warning", header)
	}
	w.ResponseWriter.WriteHeader(code)
}

// Unwrap supports [http.ResponseController].
func (w noteWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// keptDataNote returns the note for a deletion, or "" if it keeps no data.
func keptDataNote(hub *journal.Hub, deletion *request.RequestInfo) string {
	switch deletion.Resource {
	case api.Claims:
		return keptClaimNote(hub, deletion.Namespace, deletion.Name)
	case "namespaces":
		for _, claim := range hub.Snapshot().List(api.Claims, deletion.Name) {
			if keptClaimNote(hub, deletion.Name, claim.Key.Name) != "" {
				return fmt.Sprintf(`the data of the PVCs in namespace %s is kept: an administrator can recover it with %q, list it with "troupe volume ls -n %[1]s -o wide", and free its space with "troupe delete pv NAME"`,
					deletion.Name, persistent.UndeleteCommand(deletion.Name, "--all", "--earlier-namespace"))
			}
		}
	case api.Volumes:
		pv := journal.GetOrSkip[*corev1.PersistentVolume](hub, "", deletion.Name)
		if status, ok := statusWithData(pv); ok && retainsData(pv) {
			return fmt.Sprintf(`the data of volume %s is kept, because its reclaim policy is Retain: "troupe volume rm-orphan %s/%s" frees its space`, pv.Name, status.Node, status.Disk)
		}
	}
	return ""
}

func keptClaimNote(hub *journal.Hub, namespace, name string) string {
	claim := journal.GetOrSkip[*corev1.PersistentVolumeClaim](hub, namespace, name)
	if claim == nil {
		return ""
	}
	pv := journal.GetOrSkip[*corev1.PersistentVolume](hub, "", claim.Spec.VolumeName)
	status, ok := statusWithData(pv)
	if !ok || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID { // a PVC can name any volume
		return ""
	}
	undelete := persistent.UndeleteCommand(namespace, name)
	if retainsData(pv) {
		return fmt.Sprintf(`the data of PVC %s is kept, because its reclaim policy is Retain: %q brings it back, and an administrator can free its space with "troupe delete pv %s", then "troupe volume rm-orphan %s/%s"`,
			claim.Name, undelete, pv.Name, status.Node, status.Disk)
	}
	options, err := volumepolicy.OptionsOf(status.Parameters, nil)
	if err != nil || options.KeepDeleted == 0 || pv.DeletionTimestamp != nil {
		return ""
	}
	return fmt.Sprintf(`the data of PVC %s is kept for %s: %q brings it back, and an administrator can free its space with "troupe delete pv %s"`,
		claim.Name, duration.HumanDuration(options.KeepDeleted), undelete, pv.Name)
}

// statusWithData returns false unless pv is a built-in volume that has a disk.
func statusWithData(pv *corev1.PersistentVolume) (persistent.Status, bool) {
	if pv == nil || !persistent.Ours(pv) {
		return persistent.Status{}, false
	}
	status, err := persistent.StatusOf(pv)
	return status, err == nil && status.Disk != ""
}

func retainsData(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}
