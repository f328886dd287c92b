package feed

import (
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// viewWithCertificates is the first view version whose agents can decode the kinds of certificateSelector.
const viewWithCertificates = 7

// certificateSelector gives a node all ClusterTrustBundles and its own PodCertificateRequests.
var certificateSelector = Selector{
	Scopes:    []api.Key{{Resource: api.ClusterTrustBundles}, {Resource: api.PodCertificateRequests}},
	Candidate: isCertificateSource,
	ForNode: func(_ *journal.State, node string, version uint32) func(*journal.Record) bool {
		if version < viewWithCertificates {
			return nil
		}
		return func(r *journal.Record) bool {
			if r.Key.Resource == api.ClusterTrustBundles {
				return true
			}
			request := journal.DecodeOrSkip[*certificatesv1.PodCertificateRequest](r)
			return request != nil && string(request.Spec.NodeName) == node
		}
	},
	Sources:     func(*journal.Record) []api.Key { return nil },
	Invalidates: func(api.Key, journal.Changed) bool { return false },
}

func isCertificateSource(key api.Key) bool {
	return key.Resource == api.ClusterTrustBundles || key.Resource == api.PodCertificateRequests
}

// sourceKey returns the [Change.Source] for a changed object.
func sourceKey(key api.Key) api.Key {
	if isCertificateSource(key) {
		key.Name = ""
	}
	return key
}

// addCertificateSources adds the ClusterTrustBundles and PodCertificateRequests that p needs to found.
func addCertificateSources(found *api.Sources, s *journal.State, p *corev1.Pod) (err error) {
	for _, key := range podrefs.CollectionsOf(p) {
		switch key.Resource {
		case api.ClusterTrustBundles:
			found.TrustBundles, err = decodeByName[*certificatesv1.ClusterTrustBundle](s.List(key.Resource, ""))
		case api.PodCertificateRequests:
			found.CertificateRequests, err = decodeByName[*certificatesv1.PodCertificateRequest](s.Index(api.OwnedBy(p.UID), key.Resource))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func decodeByName[T api.Object](records []*journal.Record) (map[string]T, error) {
	all := make(map[string]T, len(records))
	for _, r := range records {
		object, err := journal.Decode[T](r)
		if err != nil {
			return nil, err
		}
		all[r.Key.Name] = object
	}
	return all, nil
}
