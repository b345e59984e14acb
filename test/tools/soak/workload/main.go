// Command workload is the soak test's etcd client and linearizability checker.
//
//	workload run ENDPOINT CERT_DIR NAME   prints one operation per line, until stdin is closed
//	workload check                        reads operations, and prints one line per register that is not linearizable
package main

import (
	"log"
	"os"
)

// An operation is one call to etcd. test/tools/soak/history.ts declares the same type.
type operation struct {
	Client string `json:"client"`
	// Kind is "put", "get" or "members".
	Kind string `json:"kind"`
	Key  string `json:"key"`
	// Value was written or read. No two puts write the same value, and a missing key reads as "".
	Value string `json:"value"`
	// StartMs and EndMs are readings of CLOCK_MONOTONIC, which all processes of a machine share.
	StartMs float64 `json:"startMs"`
	EndMs   float64 `json:"endMs"`
	// Error is set if the call failed, in which case a put may still take effect.
	Error     string   `json:"error,omitempty"`
	ClusterID string   `json:"clusterId,omitempty"`
	Revision  int64    `json:"revision,omitempty"`
	Members   []member `json:"members,omitempty"`
}

type member struct {
	ID string `json:"id"`
	// Name is empty until the member has started.
	Name      string `json:"name"`
	PeerURL   string `json:"peerUrl"`
	IsLearner bool   `json:"isLearner"`
}

func main() {
	log.SetFlags(0)
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 4 && args[0] == "run":
		err = run(args[1], args[2], args[3])
	case len(args) == 1 && args[0] == "check":
		err = check(os.Stdin, os.Stdout)
	default:
		log.Fatal("usage: workload run ENDPOINT CERT_DIR NAME | workload check")
	}
	if err != nil {
		log.Fatal(err)
	}
}
