<?xml version="1.0" encoding="UTF-8"?>
<!-- Builds the shop with the starter of this checkout, so that nothing has to be installed. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <groupId>conformance</groupId>
  <artifactId>applications</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <modules>
    <module>../../../../clients/java</module>
    <module>shop</module>
  </modules>
</project>
