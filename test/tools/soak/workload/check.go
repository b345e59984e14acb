package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

const checkTimeout = time.Minute

// A register is one key in one cluster. A restore creates a new cluster ID, and thereby splits the history.
type register struct{ clusterID, key string }

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		return op.Kind == "put" || op.Value == state, op.Value
	},
}

func check(in io.Reader, out io.Writer) error {
	succeeded := map[register][]operation{}
	puts := map[string]operation{}
	for decoder := json.NewDecoder(in); decoder.More(); {
		var op operation
		if err := decoder.Decode(&op); err != nil {
			return err
		}
		if op.Kind == "put" {
			puts[op.Value] = op
		}
		if r := (register{op.ClusterID, op.Key}); op.Kind != "members" && op.Error == "" {
			succeeded[r] = append(succeeded[r], op)
		}
	}
	for r, ops := range succeeded {
		switch porcupine.CheckOperationsTimeout(registerModel, completeHistory(r, ops, puts), checkTimeout) {
		case porcupine.Illegal:
			fmt.Fprintf(out, "the history of %s in cluster %s is not linearizable\n", r.key, r.clusterID)
		case porcupine.Unknown:
			return fmt.Errorf("timed out checking %s in cluster %s", r.key, r.clusterID)
		}
	}
	return nil
}

// completeHistory adds the puts that the register's reads saw, but that its cluster did not acknowledge.
// A failed put that no read saw is left out: it could always take effect last, so it cannot change the result.
func completeHistory(r register, ops []operation, puts map[string]operation) []porcupine.Operation {
	var history []porcupine.Operation
	add := func(op operation, startMs, endMs float64) {
		history = append(history, porcupine.Operation{Input: op, Call: int64(startMs * 1e3), Return: int64(endMs * 1e3)})
	}
	firstStartMs, lastEndMs := math.Inf(1), 0.0
	for _, op := range ops {
		add(op, op.StartMs, op.EndMs)
		firstStartMs, lastEndMs = min(firstStartMs, op.StartMs), max(lastEndMs, op.EndMs)
	}
	added := map[string]bool{}
	for _, op := range ops {
		put, exists := puts[op.Value]
		if !exists || put.Key != r.key || put.ClusterID == r.clusterID || added[put.Value] {
			continue
		}
		added[put.Value] = true
		if put.Error != "" {
			add(put, put.StartMs, max(put.StartMs, lastEndMs))
		} else if put.StartMs < firstStartMs {
			// Another cluster acknowledged it, so only a restore can have brought it here.
			add(put, 0, firstStartMs-1)
		}
	}
	return history
}
