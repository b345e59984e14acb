#!/bin/sh
# Switches the power or the network of a node of kind, for test/long/kubernetes-nodes.test.ts.
# Usage: kind-node.sh power-off|power-on|disconnect|connect NODE
set -eu
case $1 in
  power-off) docker kill "$2" ;;
  power-on) docker start "$2" ;;
  disconnect) docker exec "$2" iptables --table raw --insert PREROUTING --in-interface eth0 --jump DROP ;;
  connect) docker exec "$2" iptables --table raw --delete PREROUTING --in-interface eth0 --jump DROP ;;
  *) echo "unknown action: $1" >&2; exit 2 ;;
esac
