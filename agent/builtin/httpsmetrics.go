package builtin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var (
	certificatesDesc = prometheus.NewDesc("troupe_https_certificates",
		"TLS certificates that Troupe manages for Ingresses.", []string{"issuer", "state"}, nil)
	certificateExpiryDesc = prometheus.NewDesc("troupe_https_certificate_earliest_expiration_timestamp_seconds",
		"Unix time at which the first of the managed TLS certificates expires.", []string{"issuer"}, nil)
)

// certificateMetrics reports the certificates of automatic HTTPS. Each has a record: a Secret in
// kube-system that holds its state. Only a server's replica has the records.
type certificateMetrics func() *journal.Hub

// Describe implements [prometheus.Collector].
func (certificateMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- certificatesDesc
	to <- certificateExpiryDesc
}

// Collect implements [prometheus.Collector].
func (hub certificateMetrics) Collect(to chan<- prometheus.Metric) {
	counts := map[certificate.Mode]map[certificate.State]int{certificate.ModeACME: {}, certificate.ModeLocal: {}}
	earliest := map[certificate.Mode]time.Time{}
	for _, stored := range hub().List(api.Secrets, metav1.NamespaceSystem) {
		if !certificate.IsRecordName(stored.Key.Name) {
			continue
		}
		secret := journal.DecodeOrSkip[*corev1.Secret](stored)
		r := certificate.RecordOf(secret)
		if r == nil || r.State() == certificate.StateUnused {
			continue
		}
		counts[issuerLabel(r.Issuer)][r.State()]++
		if i := r.Issued; i != nil {
			if first, ok := earliest[issuerLabel(i.Issuer)]; !ok || i.Expires.Before(first) {
				earliest[issuerLabel(i.Issuer)] = i.Expires
			}
		}
	}
	for issuer, states := range counts {
		for _, state := range []certificate.State{certificate.StateReady, certificate.StatePending, certificate.StateFailing} {
			to <- prometheus.MustNewConstMetric(certificatesDesc, prometheus.GaugeValue, float64(states[state]), string(issuer), string(state))
		}
	}
	for issuer, at := range earliest {
		to <- prometheus.MustNewConstMetric(certificateExpiryDesc, prometheus.GaugeValue, float64(at.Unix()), string(issuer))
	}
}

func issuerLabel(issuer string) certificate.Mode {
	if issuer == certificate.LocalIssuer {
		return certificate.ModeLocal
	}
	return certificate.ModeACME
}
