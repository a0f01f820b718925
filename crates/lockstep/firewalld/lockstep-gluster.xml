<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Lockstep GlusterFS</short>
  <description>glusterd and the bricks.</description>
  <port protocol="tcp" port="24007"/>
  <port protocol="tcp" port="49152-60999"/>
</service>
