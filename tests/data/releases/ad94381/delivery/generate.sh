#!/bin/sh
# Wrote the files beside it, as root: `unshare --mount generate.sh COMMAND OUT`, with the command of ad94381.
set -eu
nodeseal() { "$command" "$@" --data-dir "$work/data"; }
command=$1 out=$2 work=$(mktemp -d -p /dev/shm)

nodeseal init --cluster prod
for name in db key config; do printf %s "the $name" | nodeseal secret create $name -; done
nodeseal service create web --secret db --secret source=key,target=tls/key.pem,mode=0400 \
  --secret source=config,mode=0644
nodeseal task run web --node w1
nodeseal task run web --node w1

nodeseal deliver --node w1 --dir "$work/in-place/secrets" --in-place
nodeseal deliver --node w1 --dir "$work/mounted/secrets"
for kind in in-place mounted; do tar -C "$work/$kind" -cJf "$out/$kind.tar.xz" secrets; done
findmnt --raw --noheadings --output SOURCE,FS-OPTIONS,VFS-OPTIONS --source nodeseal | uniq >"$out/mount.txt"
umount "$work"/mounted/secrets/*/
rm -r "$work"
