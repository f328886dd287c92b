package main

import (
	"context"
	"fmt"
	"net"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const manyPolicies = 1000

// policies measures the time from a NetworkPolicy update until a previously blocked packet passes. All policies
// select the same pod.
func policies(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	client, _ := p.create()
	server, _ := p.create()
	h.Troupe("label", "pod", server.Name, "app=server")
	ctx, api := context.Background(), p.client.NetworkingV1().NetworkPolicies("default")
	must.Succeed(b, each(manyPolicies, func(i int) error {
		_, err := api.Create(ctx, allowPortPolicy(i, 1+i), metav1.CreateOptions{})
		return err
	}))
	b.settle(h)
	var took []time.Duration
	for i := range 21 {
		port := 2000 + i
		arrives := firstArrival(b, h.InPod(client.UID), h.InPod(server.UID), &net.UDPAddr{IP: net.ParseIP(server.Status.PodIP), Port: port})
		pause()
		from := time.Now()
		_, err := api.Update(ctx, allowPortPolicy(0, port), metav1.UpdateOptions{})
		must.Succeed(b, err)
		at := <-arrives
		if at.Before(from) {
			b.Fatalf("port %d was open before its policy, or never", port)
		}
		took = append(took, at.Sub(from))
	}
	b.addWithLimit(fmt.Sprintf("one of %d policies is changed → a packet passes", manyPolicies), took, 50*time.Millisecond)
}

func allowPortPolicy(number, port int) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("p", number)}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "server"}},
		Ingress: []networkingv1.NetworkPolicyIngressRule{{
			From:  []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{}}},
			Ports: []networkingv1.NetworkPolicyPort{{Protocol: new(corev1.ProtocolUDP), Port: new(intstr.FromInt(port))}},
		}},
	}}
}

// firstArrival sends UDP packets until one arrives. The channel yields that time, or the zero time after a
// timeout.
func firstArrival(b *bench, from, to func(func() error) error, address *net.UDPAddr) <-chan time.Time {
	var sender, receiver *net.UDPConn
	must.Succeed(b, to(func() (err error) { receiver, err = net.ListenUDP("udp4", address); return err }))
	must.Succeed(b, from(func() (err error) { sender, err = net.DialUDP("udp4", nil, address); return err }))
	go func() {
		for err := error(nil); err == nil; time.Sleep(pollInterval) { // until sender is closed
			_, err = sender.Write([]byte{0})
		}
	}()
	arrived := make(chan time.Time, 1)
	go func() {
		defer receiver.Close()
		defer sender.Close()
		_ = receiver.SetReadDeadline(time.Now().Add(waitTimeout)) // cannot fail on an open socket
		if _, err := receiver.Read(make([]byte, 1)); err == nil {
			arrived <- time.Now()
		}
		close(arrived)
	}()
	return arrived
}
