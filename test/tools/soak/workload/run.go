package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	keyCount       = 5
	callInterval   = 200 * time.Millisecond
	callTimeout    = 3 * time.Second
	reconnectDelay = 400 * time.Millisecond
)

// A client calls one member. It uses gRPC directly, because etcd's own client retries and fails over.
type client struct {
	name  string
	count int
	// members is the last list that was printed, and clusterID is the cluster that it came from.
	members   []member
	clusterID string
}

func run(endpoint, certDir, name string) error {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	c := client{name: name}
	for {
		// A rotation replaces the files.
		creds, err := loadCredentials(certDir)
		if err != nil {
			return err
		}
		conn, err := grpc.NewClient("passthrough:///"+endpoint, grpc.WithTransportCredentials(creds), grpc.WithNoProxy())
		if err != nil {
			return err
		}
		for c.step(conn) {
			time.Sleep(callInterval)
		}
		conn.Close()
		time.Sleep(reconnectDelay)
	}
}

func loadCredentials(dir string) (credentials.TransportCredentials, error) {
	if dir == "" {
		return insecure.NewCredentials(), nil
	}
	// The directory can be a link, which is replaced to change all files at once.
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots}), nil
}

// step makes one call, prints it unless it is an unchanged member list, and reports whether it succeeded.
func (c *client) step(conn *grpc.ClientConn) bool {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	c.count++
	op := operation{Client: c.name, Key: fmt.Sprintf("/soak/%d", rand.IntN(keyCount)), StartMs: nowMs()}
	header, err := []call{put, get, listMembers}[c.count%3](ctx, conn, &op)
	op.EndMs = nowMs()
	if err != nil {
		op.Error = status.Convert(err).Message()
	} else {
		op.ClusterID, op.Revision = strconv.FormatUint(header.ClusterId, 16), header.Revision
	}
	if op.Kind == "members" {
		isUnchanged := op.ClusterID == c.clusterID && slices.Equal(op.Members, c.members)
		if err != nil || isUnchanged {
			return err == nil
		}
		c.members, c.clusterID = op.Members, op.ClusterID
	}
	_ = json.NewEncoder(os.Stdout).Encode(op)
	return err == nil
}

// A call sends one request, and describes it in op.
type call func(ctx context.Context, conn *grpc.ClientConn, op *operation) (*pb.ResponseHeader, error)

func put(ctx context.Context, conn *grpc.ClientConn, op *operation) (*pb.ResponseHeader, error) {
	op.Kind, op.Value = "put", fmt.Sprintf("%s@%.3f", op.Client, op.StartMs)
	response, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(op.Key), Value: []byte(op.Value)})
	return response.GetHeader(), err
}

func get(ctx context.Context, conn *grpc.ClientConn, op *operation) (*pb.ResponseHeader, error) {
	op.Kind = "get"
	response, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(op.Key)})
	for _, kv := range response.GetKvs() {
		op.Value = string(kv.Value)
	}
	return response.GetHeader(), err
}

func listMembers(ctx context.Context, conn *grpc.ClientConn, op *operation) (*pb.ResponseHeader, error) {
	op.Kind, op.Key = "members", ""
	response, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	for _, m := range response.GetMembers() {
		op.Members = append(op.Members, member{strconv.FormatUint(m.ID, 16), m.Name, m.PeerURLs[0], m.IsLearner})
	}
	return response.GetHeader(), err
}

func nowMs() float64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return float64(now.Nano()) / 1e6
}
