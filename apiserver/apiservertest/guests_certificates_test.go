package apiservertest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// Kubernetes' cleaner runs as a guest, a controller embedded in the agent. Its clock is an hour ahead here, so a new
// request already counts as old.
func TestAnOldPodCertificateRequestIsDeleted(t *testing.T) {
	cleaner := guests.All[slices.IndexFunc(guests.All, func(g guests.Guest) bool { return g.Name == "podcertificatecleaner" })]
	anHourLater := cleaner
	anHourLater.New = func(ctx context.Context, h guests.Host) (func(context.Context), error) {
		h.Now = func() time.Time { return time.Now().Add(time.Hour) }
		return cleaner.New(ctx, h)
	}
	s := apiservertest.StartGuests(t, nil, anHourLater)
	r := &certificatesv1.PodCertificateRequest{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "old"}}
	s.Change(command.Change{Op: command.Create, Key: api.KeyOf(r), Object: r})
	must.Eventually(t, timeout, "the request is deleted", func() bool {
		all, err := s.Client("").CertificatesV1().PodCertificateRequests("default").List(t.Context(), metav1.ListOptions{})
		return err == nil && len(all.Items) == 0
	})
}
